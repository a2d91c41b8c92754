//! Solves, downloads and installs toolchains from conda-forge, in a child process of the node. Nothing here runs a
//! program of a package.
//!
//! | file | contents |
//! | --- | --- |
//! | `channel.rs`, `retry.rs` | HTTP requests, and their repetition |
//! | `index.rs`, `solve.rs` | the channel's records, and the choice among them |
//! | `install.rs`, `archive.rs` | what a package adds to an installation, and its two formats |
//! | `prefix.rs`, `budget.rs` | writing files, within one directory and a size limit |
//! | `relocate.rs` | replacing the path for which a package was built |

mod archive;
mod budget;
mod channel;
mod index;
mod install;
mod prefix;
mod relocate;
mod retry;
mod solve;

use std::{
    fmt::Display,
    fs,
    io::{self, Read},
    process::ExitCode,
};

use protocol::toolchain::worker::WorkerRequest;
use serde_json::{Value, to_value};

use self::{channel::Channel, index::Index};

/// Entry point of `whisp toolchain-worker`.
pub fn worker_main() -> ExitCode {
    // Sandboxes run as other users.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    // Best effort: a machine that runs out of memory should lose this process before a container or the node.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    let reply = read_request().and_then(serve).map_err(|error| error.to_string());
    serde_json::to_writer(io::stdout(), &reply).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn read_request() -> io::Result<WorkerRequest> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    std::thread::Builder::new().spawn(|| {
        // The node keeps the pipe open, so this returns only when the node is gone.
        let _ = io::stdin().read_exact(&mut [0]);
        std::process::exit(1);
    })?;
    Ok(serde_json::from_str(&line)?)
}

fn serve(request: WorkerRequest) -> io::Result<Value> {
    match request {
        WorkerRequest::Check { channel } => Channel::new(&channel)?.check().map(|()| Value::Null),
        WorkerRequest::FetchIndex { channel, packages, into, reserve } => {
            index::fetch(&Channel::new(&channel)?, &packages, &into, reserve).map(|()| Value::Null)
        }
        WorkerRequest::ListVersions { index, package } => Ok(to_value(Index::open(&index)?.versions(&package))?),
        WorkerRequest::Solve(request) => {
            Ok(to_value(solve::solve(&Index::open(&request.index)?, &request, &solve::host_packages()))?)
        }
        WorkerRequest::SolvePrograms { index, specs, python } => {
            let index = Index::open(&index)?;
            Ok(to_value(solve::solve_programs(&index, &specs, python.as_deref(), &solve::host_packages()))?)
        }
        WorkerRequest::Download { channel, packages, into } => {
            Channel::new(&channel)?.download_all(&packages, &into).map(|()| Value::Null)
        }
        WorkerRequest::Install(request) => install::install(&request).map(Value::from),
    }
}

/// Puts `subject` before the message of an error.
fn about(subject: impl Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{subject}: {error}"))
}
