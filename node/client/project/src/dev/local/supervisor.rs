//! The process between `whisp dev` and its node. It stops the node, saves its state and removes the scratch directory
//! when its standard input closes, which happens however `whisp dev` ends, even by SIGKILL.

use std::{
    fs::File,
    io,
    os::{fd::AsFd, unix::process::CommandExt},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};

use super::{node::whisp, scratch::Scratch, state};
use crate::{
    Error,
    dev::{ReadState, signals},
};

/// The node's default, and a line for each request.
const LOG_FILTER: &str = "info,openraft=error,actix_server=warn,actix_http::h1=off,node::requests=debug";
/// How long the node may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const RUNNING_POLL: Duration = Duration::from_millis(100);
const STOPPING_POLL: Duration = Duration::from_millis(10);

/// Starts the supervisor of `scratch`, whose configuration file exists. Its output and the node's go to `log`.
pub(super) fn spawn(scratch: &Scratch, lock: &File, log: File) -> io::Result<Child> {
    whisp()?
        .args(["dev", "--supervise"])
        .arg(&scratch.path)
        .stdin(Stdio::piped())
        // The lock must outlive `whisp dev`, and standard output is a descriptor that nothing else needs.
        .stdout(lock.try_clone()?)
        .stderr(log)
        // Ctrl-C and a closed terminal then signal only `whisp dev`.
        .process_group(0)
        .spawn()
}

/// The supervisor's main function. Fails if the node exits on its own.
pub(super) fn run(scratch: &Scratch, read_state: ReadState) -> Result<(), Error> {
    // A hand-typed `--supervise DIR` must not delete DIR.
    if !io::stdout().as_fd().try_clone_to_owned().is_ok_and(|lock| scratch.is_locked_by(&lock.into())) {
        return Err(Error::Failed("--supervise is internal to `whisp dev`".to_owned()));
    }
    let supervised = supervise(scratch).map_err(|error| Error::Failed(format!("the node stopped: {error}")));
    // Without the file, the next start merely waits less.
    let _ = File::create(scratch.saving());
    // After a failure, `whisp dev` or its next run tries again, and has a terminal on which to report it.
    if state::save(scratch, read_state).is_ok() {
        scratch.remove().map_err(|error| Error::io("remove", &scratch.path, error))?;
    }
    supervised
}

fn supervise(scratch: &Scratch) -> io::Result<()> {
    let stop = stop_requests()?;
    let mut node = start_node(scratch)?.spawn()?;
    while stop.recv_timeout(RUNNING_POLL).is_err() {
        if let Some(status) = node.try_wait()? {
            return Err(io::Error::other(status.to_string()));
        }
    }
    let deadline = Instant::now() + STOP_TIMEOUT;
    while node.try_wait()?.is_none() {
        // A second SIGTERM makes the node stop without waiting for activations. The child has not been reaped, so its
        // pid is still its own.
        kill_process(Pid::from_child(&node), if Instant::now() < deadline { Signal::TERM } else { Signal::KILL })?;
        std::thread::sleep(STOPPING_POLL);
    }
    Ok(())
}

fn stop_requests() -> io::Result<Receiver<()>> {
    let (on_signal, requests) = mpsc::sync_channel(1);
    let on_eof = on_signal.clone();
    // A full channel already holds a request.
    signals::on_stop(move || {
        let _ = on_signal.try_send(());
    })?;
    std::thread::Builder::new().spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = on_eof.try_send(());
    })?;
    Ok(requests)
}

fn start_node(scratch: &Scratch) -> io::Result<Command> {
    let mut command = whisp()?;
    command.args(["start", "--config"]).arg(scratch.config()).arg("--data-dir").arg(scratch.data_dir());
    command.env("WHISP_LOG", LOG_FILTER).stdout(Stdio::null());
    // SAFETY: the closure makes one system call, which is allowed between fork and exec.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
    Ok(command)
}
