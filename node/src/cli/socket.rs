//! Reaches the admin socket of a node on this machine, or says why that fails.

use std::{
    fs::{File, TryLockError},
    io::ErrorKind,
    os::unix::fs::MetadataExt,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use reqwest::blocking::ClientBuilder;
use whisp_cli::SERVICE_DATA_DIR;

use super::CliError;
use crate::{admin, legacy::REMOVAL_SOCKET};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which the command says that it is waiting for the node.
const QUIET_WAIT: Duration = Duration::from_secs(3);

pub fn configure(builder: ClientBuilder, data_dir: &Path, route: &str) -> Result<(ClientBuilder, File), CliError> {
    let is_migrating = route == "/nodes/remove" && admin::socket::connect_to(data_dir, REMOVAL_SOCKET).is_ok();
    let name = if is_migrating { REMOVAL_SOCKET } else { admin::socket::SOCKET };
    let directory = File::open(data_dir).map_err(|error| unreachable(data_dir, &error))?;
    Ok((builder.unix_socket(admin::socket::socket_path(&directory, name)).no_proxy().tls_certs_only([]), directory))
}

pub fn wait(data_dir: &Path, timeout: Duration) -> Result<(), CliError> {
    let (began, mut is_announced) = (Instant::now(), false);
    while let Err(error) = admin::connect(data_dir) {
        let may_be_starting = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused);
        if !may_be_starting || began.elapsed() >= timeout {
            return Err(unreachable(data_dir, &error));
        }
        if !is_announced && began.elapsed() >= QUIET_WAIT {
            is_announced = true;
            eprintln!("whisp: waiting up to {timeout:?} for a node on {}", data_dir.display());
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Whether a process has the store open. A starting node retries the lock for a second, so this cannot make it fail.
pub fn is_locked(data_dir: &Path) -> bool {
    let lock = File::open(data_dir.join("store/whisp.lock"));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

fn unreachable(data_dir: &Path, error: &std::io::Error) -> CliError {
    let dir = data_dir.display();
    CliError::NoNode(match error.kind() {
        _ if !data_dir.is_dir() => format!("data directory {dir} not found; specify it with --data-dir"),
        ErrorKind::NotFound | ErrorKind::ConnectionRefused if is_locked(data_dir) => {
            format!(
                "the node on {dir} is not ready: it is waiting for its cluster, starting or stopping; see `whisp status` and its log"
            )
        }
        // A node that was started by hand on this directory would lack the service's configuration.
        ErrorKind::NotFound | ErrorKind::ConnectionRefused if data_dir == Path::new(SERVICE_DATA_DIR) => {
            format!(
                "no node runs on {dir}; start its service, as with `systemctl start whisp`, and run `whisp doctor` if that fails"
            )
        }
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            format!(
                "no node runs on {dir}; start one with `whisp start --data-dir {dir}`, or specify another --data-dir"
            )
        }
        ErrorKind::PermissionDenied => {
            let owner =
                data_dir.metadata().map_or_else(|_| "another user".to_owned(), |it| format!("uid {}", it.uid()));
            format!("permission denied: the node on {dir} belongs to {owner}; run this command as that user, with sudo")
        }
        _ => format!("failed to connect to the node on {dir}: {error}"),
    })
}
