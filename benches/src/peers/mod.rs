//! Other servers that Whisp is compared with. Each runs on loopback in a clean environment, and is `None` if it is not
//! installed.

pub(crate) mod caddy;
pub(crate) mod dask;
pub mod etcd;
mod grpc;
pub mod nginx;
pub(crate) mod restate;
pub mod workerd;

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use rustix::process::Signal;
use tokio::net::TcpStream;

use crate::process::{Owned, clean_command};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A server process, which gets SIGTERM on drop so that it also stops its workers.
pub struct Server {
    process: Owned,
    pub address: SocketAddr,
}

impl Server {
    /// Starts `command` with its output in `log`, and waits until it listens at `address`.
    ///
    /// # Errors
    /// If it exits, or does not listen within a minute.
    pub async fn start(mut command: Command, address: SocketAddr, log: &Path) -> anyhow::Result<Server> {
        let program = Path::new(command.get_program()).display().to_string();
        let output = File::create(log)?;
        let process = Owned::spawn(command.stdout(output.try_clone()?).stderr(output), Signal::TERM);
        let mut server = Server { process: process.with_context(|| format!("cannot start {program}"))?, address };
        let deadline = Instant::now() + START_TIMEOUT;
        while TcpStream::connect(address).await.is_err() {
            if server.process.ended()?.is_some() || Instant::now() > deadline {
                bail!("{program} did not start\n{}", fs::read_to_string(log)?);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(server)
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Stops it without a graceful shutdown.
    fn kill(&mut self) {
        self.process.kill();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if matches!(self.process.ended(), Ok(None)) {
            self.process.end(STOP_TIMEOUT);
        }
    }
}

/// The last word of the first line that `program flag` prints; `None` if the program is not installed.
fn version(program: &str, flag: &str, folder: &Path) -> Option<String> {
    let path = crate::process::find_program(program)?;
    let output = clean_command(path, folder).arg(flag).output().ok()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat()).ok()?;
    Some(text.lines().next()?.rsplit([' ', '/']).next()?.to_owned())
}
