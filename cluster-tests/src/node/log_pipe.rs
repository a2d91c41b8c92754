//! A pipe between a node's standard error and its log file. Its reader can stall, as a journal or a log driver can.

use std::{
    fs::File,
    io::{self, ErrorKind, PipeReader, PipeWriter, Read, Write},
    os::{
        fd::AsRawFd,
        unix::{fs::OpenOptionsExt, process::CommandExt},
    },
    path::Path,
    process::Command,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
};

use rustix::event::{PollFd, PollFlags, poll};

/// The byte that fills a stalled pipe. The reader leaves it out of the log.
const FILLER: u8 = 0;
const PAGE_BYTES: usize = 4096;

/// The reader's thread ends when this value and the node's processes are gone.
pub(super) struct LogPipe {
    writer: PipeWriter,
    valve: Arc<Valve>,
}

/// The reader resumes when this value is dropped.
pub(crate) struct StalledLog(Arc<Valve>);

#[derive(Default)]
struct Valve {
    is_closed: Mutex<bool>,
    opened: Condvar,
}

impl LogPipe {
    pub fn to_file(log: &Path) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(log)?;
        let (reader, writer) = io::pipe()?;
        let pipe = Self { writer, valve: Arc::default() };
        let valve = Arc::clone(&pipe.valve);
        thread::spawn(move || copy(reader, file, &valve).expect("the log can be copied"));
        Ok(pipe)
    }

    /// Makes the pipe the standard error of `command`, whatever else it is given. The pipe must outlive the spawn.
    pub fn attach(&self, command: &mut Command) {
        let writer = self.writer.as_raw_fd();
        // SAFETY: `dup2` is async-signal-safe, and the closure allocates nothing.
        unsafe {
            command.pre_exec(move || match libc::dup2(writer, libc::STDERR_FILENO) {
                -1 => Err(io::Error::last_os_error()),
                _ => Ok(()),
            });
        }
    }

    /// Stops the reader and fills the pipe, so that the node's next write blocks.
    pub fn stall(&self) -> io::Result<StalledLog> {
        *self.valve.lock() = true;
        let stalled = StalledLog(Arc::clone(&self.valve));
        // The pipe is opened again, because a duplicate would make the node's writes non-blocking too.
        let path = format!("/proc/self/fd/{}", self.writer.as_raw_fd());
        let mut writer = File::options().write(true).custom_flags(libc::O_NONBLOCK).open(path)?;
        // Whole pages leave no room that a short line could use.
        loop {
            match writer.write(&[FILLER; PAGE_BYTES]) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(stalled),
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for StalledLog {
    fn drop(&mut self) {
        *self.0.lock() = false;
        self.0.opened.notify_one();
    }
}

impl Valve {
    fn lock(&self) -> MutexGuard<'_, bool> {
        self.is_closed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads only while it holds the valve's lock, so that no read makes room in a pipe that has just been filled.
fn copy(mut reader: PipeReader, mut log: File, valve: &Valve) -> io::Result<()> {
    let mut buffer = [0; PAGE_BYTES];
    loop {
        rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&reader, PollFlags::IN)], None))?;
        let _open = valve.opened.wait_while(valve.lock(), |is_closed| *is_closed);
        let length = reader.read(&mut buffer)?;
        if length == 0 {
            return Ok(());
        }
        log.write_all(&Vec::from_iter(buffer[..length].iter().copied().filter(|byte| *byte != FILLER)))?;
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, time::Duration};

    use super::*;
    use crate::wait;

    #[test]
    fn a_write_blocks_during_a_stall_and_then_reaches_the_log() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let pipe = LogPipe::to_file(log.path()).unwrap();
        let stalled = pipe.stall().unwrap();
        let mut command = Command::new("sh");
        pipe.attach(command.args(["-c", "echo line >&2"]));
        let mut child = command.spawn().unwrap();
        thread::sleep(Duration::from_millis(300));
        assert_eq!(child.try_wait().unwrap(), None);
        drop(stalled);
        assert!(child.wait().unwrap().success());
        wait::until(Duration::from_secs(10), "the line", || fs::read_to_string(log.path()).unwrap() == "line\n");
    }
}
