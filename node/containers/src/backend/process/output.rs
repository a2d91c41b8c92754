//! A container's stdout and stderr pipes, and the output buffered since the last collection.

use std::{convert::Infallible, io, sync::Arc, time::Duration};

use protocol::ByteSize;
use tokio::time::Instant;
use whisp_base::clock;

use crate::{
    backend::{CollectedLogs, LogRequest},
    logs::{
        ConcurrentLogs, LogBuffer, SILENCE, Stream, longest_wait,
        pipes::{Pipes, Writers},
    },
};

/// Delay before draining the pipes. A shorter activation whose output fits in a pipe (64 KiB) needs no concurrent
/// reader.
const DRAIN_DELAY: Duration = Duration::from_millis(1);

/// The pipes of stdout and stderr, and the lines that came out.
#[derive(Debug)]
pub(super) struct Output {
    pipes: Arc<Pipes>,
    logs: LogBuffer,
    /// Takes the place of `logs` if the launcher runs activations concurrently.
    concurrent: Option<Arc<ConcurrentLogs>>,
}

impl Output {
    /// Makes both pipes. `capacity`: driver bytes kept, the largest log limit of any action.
    pub fn new(capacity: ByteSize) -> io::Result<(Self, Writers)> {
        let (pipes, writers) = Pipes::new()?;
        Ok((Self { pipes: Arc::new(pipes), logs: LogBuffer::new(capacity), concurrent: None }, writers))
    }

    /// Like [`Self::new`], for a launcher that tags its output with activation IDs.
    pub fn tagged(capacity: ByteSize) -> io::Result<(Self, Writers)> {
        let (mut output, writers) = Self::new(capacity)?;
        output.concurrent = Some(Arc::new(ConcurrentLogs::new(Arc::clone(&output.pipes), capacity)));
        Ok((output, writers))
    }

    pub fn concurrent(&self) -> Option<&Arc<ConcurrentLogs>> {
        self.concurrent.as_ref()
    }

    /// Reads output into the buffer forever. Cancel safe: bytes are read and buffered in one step.
    pub async fn drain(&mut self) -> Infallible {
        tokio::time::sleep(DRAIN_DELAY).await;
        loop {
            if self.pipes.readable().await.is_err() {
                // No reactor or no descriptors: what the pipes hold is still there for the collection.
                std::future::pending::<Infallible>().await;
            }
            self.read_available();
        }
    }

    /// Reads output forever, and discards what is not for [`Self::concurrent`]. Cancel safe.
    pub async fn discard(&mut self) -> Infallible {
        let nothing = LogRequest { limit: ByteSize(0), wait_for_sentinels: false, developer_error: false };
        loop {
            self.read_available();
            self.logs.collect(nothing, false, clock::now());
            if self.pipes.readable().await.is_err() {
                // As in `drain`. The container blocks once its pipes are full.
                std::future::pending::<Infallible>().await;
            }
        }
    }

    /// Collects the activation's logs, waiting for the sentinels if `request` asks for that.
    pub async fn collect(&mut self, request: LogRequest) -> CollectedLogs {
        if let Some(concurrent) = &self.concurrent {
            return concurrent.collect_unclaimed(request);
        }
        self.read_available();
        let mut missing = false;
        if request.wait_for_sentinels && request.limit.bytes() > 0 {
            let latest = Instant::now() + longest_wait(request.limit);
            while !self.logs.is_complete() && !missing {
                let until = latest.min(Instant::now() + SILENCE);
                // Without writers there is nothing to wait for; an error ends the wait like silence does.
                missing = self.pipes.ended()
                    || !matches!(tokio::time::timeout_at(until, self.pipes.readable()).await, Ok(Ok(())));
                self.read_available();
            }
            missing = !self.logs.is_complete();
        }
        self.logs.collect(request, missing, clock::now())
    }

    /// Appends a platform message after the output written so far.
    pub fn add(&mut self, stream: Stream, line: &str) {
        self.read_available();
        let line = format!("{line}\n");
        match &self.concurrent {
            Some(concurrent) => concurrent.add(stream, line.as_bytes()),
            None => self.logs.push(stream, line.as_bytes(), clock::now()),
        }
    }

    /// Whether one of the last uncollected lines contains `text`.
    pub fn recently_logged(&mut self, text: &str) -> bool {
        self.read_available();
        match &self.concurrent {
            Some(concurrent) => concurrent.recently_logged(text),
            None => self.logs.recently_logged(text),
        }
    }

    fn read_available(&mut self) {
        match &self.concurrent {
            Some(concurrent) => concurrent.read_available(),
            None => self.pipes.read_available(|stream, bytes| self.logs.push(stream, bytes, clock::now())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::logs::SENTINEL;

    fn output() -> (Output, std::fs::File, std::fs::File) {
        let (output, writers) = Output::new(ByteSize::mib(10)).unwrap();
        (output, writers.stdout.into(), writers.stderr.into())
    }

    fn request() -> LogRequest {
        LogRequest { limit: ByteSize::mib(10), wait_for_sentinels: true, developer_error: false }
    }

    fn end(stream: &mut std::fs::File) {
        writeln!(stream, "{SENTINEL}").unwrap();
    }

    #[tokio::test]
    async fn lines_that_are_in_the_pipes_need_no_waiting() {
        let (mut output, mut stdout, mut stderr) = output();
        writeln!(stdout, "hello").unwrap();
        writeln!(stderr, "oops").unwrap();
        end(&mut stdout);
        end(&mut stderr);
        let logs = output.collect(request()).await;
        assert_eq!(logs.lines.len(), 2);
        assert!(logs.lines[0].ends_with("stdout: hello") && logs.lines[1].ends_with("stderr: oops"), "{logs:?}");
        assert!(!logs.unreliable);
    }

    #[tokio::test]
    async fn more_than_the_pipes_hold_flows_while_someone_drains() {
        let (mut output, mut stdout, mut stderr) = output();
        let writer = std::thread::spawn(move || {
            for n in 0..20_000 {
                writeln!(stdout, "line {n}").unwrap();
            }
            end(&mut stdout);
            end(&mut stderr);
            (stdout, stderr)
        });
        let written = tokio::task::spawn_blocking(move || writer.join().unwrap());
        let _streams = tokio::select! {
            never = output.drain() => match never {},
            written = written => written.unwrap(),
        };
        let logs = output.collect(request()).await;
        assert_eq!(logs.lines.len(), 20_000);
        assert!(logs.lines[19_999].ends_with("stdout: line 19999"));
    }

    #[tokio::test(start_paused = true)]
    async fn missing_sentinels_are_waited_for_and_told() {
        let (mut output, mut stdout, _stderr) = output();
        end(&mut stdout);
        let began = Instant::now();
        let logs = output.collect(request()).await;
        assert_eq!(began.elapsed().as_secs(), SILENCE.as_secs());
        assert!(logs.unreliable);
        assert!(logs.lines[0].contains("There was an issue while collecting your logs."), "{logs:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_waited_for_where_nobody_can_write() {
        let (mut output, stdout, stderr) = output();
        drop((stdout, stderr));
        let began = Instant::now();
        assert!(output.collect(request()).await.unreliable);
        let failed = LogRequest { wait_for_sentinels: false, developer_error: true, ..request() };
        assert_eq!(output.collect(failed).await.lines.len(), 1);
        assert!(began.elapsed() < Duration::from_millis(100));
    }
}
