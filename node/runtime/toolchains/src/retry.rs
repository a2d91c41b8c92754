//! Repeats a download after an error that may pass.

use std::{
    io::{self, Read},
    time::Duration,
};

/// Before each further attempt, unless the channel asks for more.
const DELAYS: [Duration; 3] = [Duration::from_millis(500), Duration::from_secs(1), Duration::from_secs(3)];
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

/// Why an attempt failed.
pub(crate) enum Failure {
    Transient { error: io::Error, retry_after: Duration },
    Permanent(io::Error),
}

/// A response's body. It tells an error of the connection from one of the disk.
pub(crate) struct Body<R> {
    source: R,
    is_broken: bool,
}

pub(crate) fn retry<T>(attempt: impl FnMut() -> Result<T, Failure>) -> io::Result<T> {
    retry_with(std::thread::sleep, attempt)
}

fn retry_with<T>(mut sleep: impl FnMut(Duration), mut attempt: impl FnMut() -> Result<T, Failure>) -> io::Result<T> {
    for delay in DELAYS {
        match attempt() {
            Err(Failure::Transient { retry_after, .. }) => sleep(retry_after.clamp(delay, MAX_RETRY_AFTER)),
            outcome => return outcome.map_err(Failure::into_error),
        }
    }
    attempt().map_err(Failure::into_error)
}

impl Failure {
    pub fn transient(error: io::Error) -> Self {
        Self::Transient { error, retry_after: Duration::ZERO }
    }

    pub fn into_error(self) -> io::Error {
        let (Self::Transient { error, .. } | Self::Permanent(error)) = self;
        error
    }
}

impl<R: Read> Body<R> {
    /// Lets `save` read `source`. Its error is transient if the source broke or ended early.
    pub fn consume<T>(source: R, save: impl FnOnce(&mut Self) -> io::Result<T>) -> Result<T, Failure> {
        let mut body = Self { source, is_broken: false };
        let saved = save(&mut body);
        saved.map_err(|error| {
            let is_transient = body.is_broken || error.kind() == io::ErrorKind::UnexpectedEof;
            if is_transient { Failure::transient(error) } else { Failure::Permanent(error) }
        })
    }
}

impl<R: Read> Read for Body<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer);
        self.is_broken |= read.is_err();
        read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether it succeeds after the `failures`, and the delays in milliseconds.
    fn after(failures: Vec<Failure>) -> (bool, Vec<u128>) {
        let (mut failures, mut delays) = (failures.into_iter(), Vec::new());
        let outcome = retry_with(|delay| delays.push(delay.as_millis()), || failures.next().map_or(Ok(()), Err));
        (outcome.is_ok(), delays)
    }

    #[test]
    fn a_busy_channel_gets_four_attempts_at_the_times_that_it_names() {
        let busy =
            |seconds| Failure::Transient { error: io::Error::other("503"), retry_after: Duration::from_secs(seconds) };
        assert_eq!(after([0, 7, 3600].map(busy).into()), (true, vec![500, 7000, 30_000]));
        assert_eq!(after([0; 4].map(busy).into()), (false, vec![500, 1000, 3000]));
    }

    #[test]
    fn a_broken_body_is_read_again_but_a_full_disk_is_final() {
        let unreadable = std::fs::File::open("/").unwrap();
        let broken = Body::consume(unreadable, |body| io::copy(body, &mut io::sink())).unwrap_err();
        let full = Body::consume(io::repeat(0), |body| io::copy(body, &mut [0_u8; 1].as_mut_slice())).unwrap_err();
        assert_eq!(after(vec![broken, full]), (false, vec![500]));
    }
}
