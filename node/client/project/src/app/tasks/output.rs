//! Prints the output of a task as it arrives.

use std::{
    fs::File,
    io::{self, IsTerminal, Seek, Write, stderr, stdout},
    thread,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use whisp_client::{Error, output};
use whisp_public_api::bodies::tasks::{TaskOutput, TaskSummary};

use crate::host::Host;

/// How long a follower keeps trying a host that does not answer.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// An unfinished line of this size is printed without waiting for its end.
const MAX_PARTIAL_LINE: usize = 16 << 10;
/// The length of the `***` that replaces a secret.
const MASK_LENGTH: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    /// Each stream goes to this program's own. A pipe or a file gets the exact bytes. The host leaves secrets in stdout
    /// for the key that started the task.
    Streams,
    /// Like [`Self::Streams`], for a task with retries. A pipe or a file gets stdout at the end, unless a retry follows.
    LastAttempt,
    /// Both go to stderr, as text.
    Log,
}

/// A position in the output of one task.
pub(crate) struct Follower {
    id: String,
    offset: u64,
    destination: Destination,
    has_gap: bool,
    /// Whether masking has changed what a pipe or a file got as stdout.
    is_altered: bool,
    has_explained_wait: bool,
    /// How many `*` end the stdout so far, or [`MASK_LENGTH`] once it has had that many in a row.
    stars: usize,
    /// The stdout that waits for the end of the task.
    held: Option<File>,
    /// Whether a pipe or a file has got any stdout.
    has_written: bool,
    stdout: Printer,
    stderr: Printer,
}

impl Follower {
    pub fn new(id: &str, destination: Destination) -> Self {
        let stdout = match destination {
            Destination::Streams | Destination::LastAttempt => Printer::new(stdout(), destination),
            Destination::Log => Printer::new(stderr(), destination),
        };
        Self {
            id: id.to_owned(),
            offset: 0,
            destination,
            has_gap: false,
            is_altered: false,
            has_explained_wait: false,
            stars: 0,
            held: None,
            has_written: false,
            stdout,
            stderr: Printer::new(stderr(), destination),
        }
    }

    /// Prints the next output, for which the host waits briefly. Returns the task once it has ended and all is printed.
    /// It can be repeated after a failed request.
    pub fn poll(&mut self, host: &Host) -> Result<Option<TaskSummary>, Error> {
        let route = super::route(host).join(&self.id).join("output").query("offset", self.offset);
        let page: TaskOutput = host.client.get_as(&route.query("exact", self.destination != Destination::Log))?;
        self.offset = page.offset;
        if page.gap && !std::mem::replace(&mut self.has_gap, true) {
            output::warning("some of the task's output is no longer available, so what is shown is incomplete");
        }
        if let Some(reason) = &page.task.wait_reason
            && !std::mem::replace(&mut self.has_explained_wait, true)
        {
            output::warning(format_args!("waiting for memory. {reason}"));
        }
        self.print(&page).map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => Error::OutputClosed,
            _ => Error::Failed(format!("cannot print the task's output: {error}")),
        })?;
        // Release 0.7 masks without saying so.
        let is_masked = page.masked.unwrap_or(page.done && self.stars == MASK_LENGTH);
        self.is_altered = is_masked && self.has_written;
        if self.is_altered && !self.has_gap {
            output::error(if page.masked.is_some() {
                "the output is not exact, because `***` has replaced a secret in it; only the key that starts a task \
                 with `whisp app run` gets the exact stdout, until a minute after its end"
            } else {
                "the output may not be exact, because its `***` may have replaced a secret; an exact stdout needs \
                 Whisp 0.8 on every node, and `whisp cluster finalize`"
            });
        }
        Ok(page.done.then_some(page.task))
    }

    /// Repeats [`Self::poll`], also through a short outage.
    pub(super) fn until_end(&mut self, host: &Host) -> Result<TaskSummary, Error> {
        let mut failing_since = None;
        loop {
            let error = match self.poll(host) {
                Ok(Some(task)) => return Ok(task),
                Ok(None) => {
                    failing_since = None;
                    continue;
                }
                Err(error) => error,
            };
            let may_pass = matches!(error, Error::Unreachable(_)) || matches!(error.status(), Some(502..=504));
            if !may_pass || failing_since.get_or_insert_with(Instant::now).elapsed() >= RECONNECT_TIMEOUT {
                return Err(error);
            }
            thread::sleep(RECONNECT_DELAY);
        }
    }

    /// Whether some output could not be printed, or not as the command wrote it.
    pub(super) fn is_inexact(&self) -> bool {
        self.has_gap || self.is_altered
    }

    /// Whether a pipe or a file has got any stdout.
    pub(super) fn has_written(&self) -> bool {
        self.has_written
    }

    fn print(&mut self, page: &TaskOutput) -> io::Result<()> {
        let is_last_attempt = page.task.next_attempt.is_none();
        for chunk in &page.output {
            let bytes = STANDARD.decode(&chunk.data).map_err(io::Error::other)?;
            if chunk.stream != "stdout" {
                self.stderr.write(&bytes)?;
            } else if self.stdout.is_text {
                self.stdout.write(&bytes)?;
            } else if is_last_attempt {
                self.write_data(&bytes)?;
            }
        }
        if let Some(mut held) = self.held.take_if(|_| page.done).filter(|_| is_last_attempt) {
            held.rewind()?;
            io::copy(&mut held, &mut self.stdout.writer)?;
            self.stdout.writer.flush()?;
            self.has_written = true;
        }
        if page.done {
            self.stdout.finish()?;
            self.stderr.finish()?;
        }
        Ok(())
    }

    /// Passes on stdout that is meant for a pipe or a file.
    fn write_data(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stars = bytes.iter().fold(self.stars, |stars, byte| match (stars, byte) {
            (MASK_LENGTH, _) => stars,
            (_, b'*') => stars + 1,
            _ => 0,
        });
        if self.destination == Destination::LastAttempt {
            let held = self.held.take().map_or_else(tempfile::tempfile, Ok)?;
            return self.held.insert(held).write_all(bytes);
        }
        self.has_written = true;
        self.stdout.write(bytes)
    }
}

/// Writes one stream, either as it is or as text without escape sequences other than colours.
struct Printer {
    writer: Box<dyn Write>,
    is_text: bool,
    keeps_colour: bool,
    /// Text is converted by lines, so that no character or colour is split.
    partial_line: Vec<u8>,
}

impl Printer {
    fn new(writer: impl Write + IsTerminal + 'static, destination: Destination) -> Self {
        Self {
            is_text: destination == Destination::Log || writer.is_terminal(),
            keeps_colour: output::wants_colour(writer.is_terminal()),
            writer: Box::new(writer),
            partial_line: Vec::new(),
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.is_text {
            // Progress bars end their lines with a carriage return.
            let is_end = |byte: &u8| b"\r\n".contains(byte);
            for piece in bytes.split_inclusive(is_end) {
                self.partial_line.extend_from_slice(piece);
                let end = self.partial_line.pop_if(|last| is_end(last));
                if end.is_some() || self.partial_line.len() >= MAX_PARTIAL_LINE {
                    self.print_line(end)?;
                }
            }
        } else {
            self.writer.write_all(bytes)?;
        }
        self.writer.flush()
    }

    fn finish(&mut self) -> io::Result<()> {
        if self.partial_line.is_empty() { Ok(()) } else { self.print_line(Some(b'\n')) }
    }

    fn print_line(&mut self, end: Option<u8>) -> io::Result<()> {
        let mut line = output::log_text(&String::from_utf8_lossy(&self.partial_line), self.keeps_colour).into_bytes();
        self.partial_line.clear();
        line.extend(end);
        self.writer.write_all(&line)
    }
}
