//! A command that keeps running while a test reads its output, as in a second terminal.

use std::{
    fs::{self, File},
    io::Write,
    os::unix::process::CommandExt,
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::NamedTempFile;

use crate::wait;

/// How long any output may take, in a debug build on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(90);

/// Dropping it ends the command with SIGTERM.
pub struct Background {
    child: Child,
    /// Standard output and error, in the order of writing.
    output: NamedTempFile,
    /// The bytes of `output` that [`Self::wait_for`] has consumed.
    consumed: usize,
}

impl Background {
    /// Starts `command` in a process group of its own, as a shell does.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn start(command: &mut Command) -> Self {
        let output = NamedTempFile::new().expect("a temporary file");
        let writer = || File::options().append(true).open(output.path()).expect("the file can be opened");
        command.stdin(Stdio::piped()).stdout(writer()).stderr(writer()).process_group(0);
        // The test runner ends a hung test through its process group, which the command has left.
        // SAFETY: the closure makes one system call, which is allowed between fork and exec.
        unsafe { command.pre_exec(|| Ok(rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?)) };
        let child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Self { child, output, consumed: 0 }
    }

    pub fn pid(&self) -> i32 {
        self.child.id().cast_signed()
    }

    /// Everything that it has printed.
    ///
    /// # Panics
    /// If the file has gone.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.output.path()).expect("the output can be read")).into_owned()
    }

    /// Waits until it prints `text`. Returns the output since the previous match, including `text`.
    ///
    /// # Panics
    /// If it exits or takes too long.
    #[track_caller]
    pub fn wait_for(&mut self, text: &str) -> String {
        let consumed = self.consumed;
        let new = self.wait_until(text, |output| {
            let new = output.get(consumed..)?;
            Some(new[..new.find(text)? + text.len()].to_owned())
        });
        self.consumed += new.len();
        new
    }

    /// Waits until `find` returns a value for the whole output.
    ///
    /// # Panics
    /// If the command exits or takes too long.
    #[track_caller]
    pub fn wait_until<T>(&mut self, what: &str, mut find: impl FnMut(&str) -> Option<T>) -> T {
        wait::eventually(TIMEOUT, &format!("`{what}`"), || {
            let exited = self.child.try_wait().expect("the child is ours");
            let output = self.output();
            let found = find(&output);
            assert!(found.is_some() || exited.is_none(), "it ended with {exited:?} before `{what}`:\n{output}");
            found.ok_or_else(|| format!("its output is\n{output}"))
        })
    }

    /// Types one line.
    ///
    /// # Panics
    /// If it has exited.
    pub fn type_line(&mut self, line: &str) {
        let input = self.child.stdin.as_mut().expect("its input is a pipe");
        input.write_all(format!("{line}\n").as_bytes()).expect("it reads its input");
    }

    /// Signals its process group, as a terminal does for Ctrl-C, and waits until it has exited.
    ///
    /// # Panics
    /// If it does not exit.
    pub fn end_with(&mut self, signal: Signal) -> ExitStatus {
        self.signal(signal);
        self.wait()
    }

    /// # Panics
    /// If it does not exit.
    pub fn wait(&mut self) -> ExitStatus {
        wait::eventually(TIMEOUT, "the command to exit", || {
            self.child.try_wait().expect("the child is ours").ok_or_else(|| self.output())
        })
    }

    fn signal(&mut self, signal: Signal) {
        // Until the child is reaped, its number cannot name another group.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = kill_process_group(Pid::from_child(&self.child), signal);
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.signal(Signal::TERM);
        let _ = self.child.wait();
    }
}
