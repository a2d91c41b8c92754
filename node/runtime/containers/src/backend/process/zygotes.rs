//! The zygotes of a node: one per version of Python, started when first needed, replaced when broken.

use std::{collections::HashMap, io, os::fd::AsFd, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use tracing::{info, warn};
use whisp_base::task;
use whisp_sandbox::{Payload, Sandbox};

use super::{action::Failure, platform};
use crate::{
    backend::interpreters::Interpreter,
    runtime::zygote::{ForkError, Order, Zygote},
};

/// Holds one zygote. Locked on a blocking thread for the milliseconds that a start or fork takes.
pub(super) type Slot = Arc<Mutex<Option<Zygote>>>;

pub(super) struct Zygotes {
    program: PathBuf,
    /// As seen from inside containers.
    unpacker: PathBuf,
    slots: Mutex<HashMap<String, Slot>>,
}

impl Zygotes {
    pub fn new(program: PathBuf, unpacker: PathBuf) -> Self {
        Self { program, unpacker, slots: Mutex::default() }
    }

    /// Starts the zygote for `interpreter` in the background.
    pub fn warm(self: &Arc<Self>, interpreter: Interpreter) {
        let zygotes = self.clone();
        task::spawn(async move {
            if let Err(error) = zygotes.get(&interpreter).await {
                warn!(kind = interpreter.kind, %error, "failed to start Python zygote");
            }
        });
    }

    /// Returns the slot for `interpreter`, starting its zygote if necessary.
    pub async fn get(&self, interpreter: &Interpreter) -> io::Result<Slot> {
        let slot = self.slots.lock().entry(interpreter.kind.clone()).or_default().clone();
        if slot.try_lock().is_some_and(|zygote| zygote.is_some()) {
            return Ok(slot);
        }
        let (program, unpacker) = (self.program.clone(), self.unpacker.clone());
        let (python, kind) = (interpreter.program.clone(), interpreter.kind.clone());
        let filled = task::blocking(move || {
            let mut zygote = slot.lock();
            if zygote.is_none() {
                let started = Zygote::start(&python, &program, &unpacker)?;
                info!(kind, pid = started.id(), "Python zygote started");
                *zygote = Some(started);
            }
            drop(zygote);
            Ok(slot)
        });
        filled.await.map_err(io::Error::other)?
    }

    /// Stops all zygotes.
    pub async fn stop(&self) {
        let slots = std::mem::take(&mut *self.slots.lock());
        let ended = task::blocking(move || slots.values().for_each(|slot| *slot.lock() = None));
        if let Err(error) = ended.await {
            warn!(%error, "failed to stop Python zygotes");
        }
    }
}

/// A launcher whose parent is a zygote, which alone learns its exit code.
pub(super) struct Fork {
    zygote: Slot,
    pid: i32,
    exit_code: Option<i32>,
}

impl Fork {
    /// `None` while the process runs, or if its zygote has been replaced.
    pub async fn exit_code(&mut self) -> Option<i32> {
        if self.exit_code.is_none() {
            let (slot, pid) = (Arc::clone(&self.zygote), self.pid);
            let ask = move || {
                let mut zygote = slot.lock();
                // A late answer would be taken for that of the next request.
                zygote.as_mut()?.exit_code(pid).inspect_err(|_| *zygote = None).ok()?
            };
            self.exit_code = task::blocking(ask).await.ok()?;
        }
        self.exit_code
    }
}

/// Forks a process that becomes `sandbox`'s payload.
pub(super) async fn fork(slot: Slot, sandbox: &mut Sandbox, payload: Payload) -> Result<Fork, Failure> {
    let join = sandbox.join().await.map_err(platform)?;
    let zygote = Arc::clone(&slot);
    let forked = task::blocking(move || {
        let mut zygote = slot.lock();
        let step_fds = join.borrowed_fds();
        let Payload { env, stdin, stdout, stderr, connection, .. } = &payload;
        let stdio = [stdin.as_fd(), stdout.as_fd(), stderr.as_fd(), connection.as_fd()];
        let order = Order { env, steps: &join.steps, step_fds: &step_fds, stdio };
        let forked = match zygote.as_mut() {
            Some(zygote) => zygote.fork(&order),
            None => Err(io::Error::new(io::ErrorKind::NotFound, "zygote was stopped").into()),
        };
        if let Err(ForkError::Zygote(error)) = &forked {
            // The next container starts another one.
            warn!(%error, "Python zygote failed; it will be restarted on next use");
            *zygote = None;
        }
        forked
    });
    match forked.await.map_err(platform)? {
        Ok(pid) => {
            sandbox.joined(pid).map_err(platform)?;
            Ok(Fork { zygote, pid, exit_code: None })
        }
        Err(ForkError::Zygote(error)) => Err(Failure::ZygoteBroke(error)),
        Err(error @ ForkError::Step(_)) => Err(platform(error).into()),
    }
}
