//! Splits the stdout of a process into logs and its result, the last line.
//!
//! A line is withheld only while it could be the result. Anything withheld is lost if the activation times out.

use std::{
    io::{self, Read, Write},
    os::fd::AsFd,
    time::Instant,
};

use rustix::event::PollFlags;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::poll::wait;

/// Bytes of an unfinished line that are checked for JSON syntax after each read.
const CHECKED_PREFIX: usize = 256;

/// Reads `output` to its end and returns the last line if that is a JSON object or array. Copies the rest to `logs`.
///
/// From `flush_at` on, a withheld line is logged too. It remains a candidate for the result.
pub(super) fn read_result(
    mut output: impl Read + AsFd,
    logs: &mut impl Write,
    flush_at: Option<Instant>,
) -> io::Result<Option<Vec<u8>>> {
    let mut last = LastLine::default();
    let mut buffer = vec![0; 64 << 10];
    loop {
        if let Some(at) = flush_at {
            let remaining = at.saturating_duration_since(Instant::now());
            if !wait(&[(output.as_fd(), PollFlags::IN)], Some(remaining))?[0] {
                last.log(logs)?;
            }
        }
        match output.read(&mut buffer) {
            Ok(0) => return last.finish(logs),
            Ok(read) => last.push(&buffer[..read], logs)?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[derive(Default)]
struct LastLine {
    /// The line so far, with its newline once complete. Cut to [`CHECKED_PREFIX`] if it cannot be a result.
    bytes: Vec<u8>,
    /// How many of `bytes` are in the logs.
    logged: usize,
    is_complete: bool,
}

impl LastLine {
    fn push(&mut self, mut chunk: &[u8], logs: &mut impl Write) -> io::Result<()> {
        // A newline at the very end may belong to the last line.
        let earlier_lines = memchr::memrchr(b'\n', &chunk[..chunk.len().saturating_sub(1)]).map_or(0, |end| end + 1);
        if self.is_complete || earlier_lines > 0 {
            self.log(logs)?;
            logs.write_all(&chunk[..earlier_lines])?;
            chunk = &chunk[earlier_lines..];
            *self = Self::default();
        }
        self.bytes.extend_from_slice(chunk);
        self.is_complete = chunk.ends_with(b"\n");
        if !may_start_result(&self.bytes[..self.bytes.len().min(CHECKED_PREFIX)]) {
            self.log(logs)?;
            self.bytes.truncate(CHECKED_PREFIX);
            self.logged = self.bytes.len();
        }
        Ok(())
    }

    fn log(&mut self, logs: &mut impl Write) -> io::Result<()> {
        logs.write_all(&self.bytes[self.logged..])?;
        self.logged = self.bytes.len();
        logs.flush()
    }

    fn finish(mut self, logs: &mut impl Write) -> io::Result<Option<Vec<u8>>> {
        let line = self.bytes.strip_suffix(b"\n").unwrap_or(&self.bytes);
        if line.trim_ascii_start().first().is_some_and(opens_result)
            && serde_json::from_slice::<&RawValue>(line).is_ok()
        {
            return Ok(Some(line.to_vec()));
        }
        self.log(logs)?;
        Ok(None)
    }
}

fn opens_result(byte: &u8) -> bool {
    matches!(byte, b'{' | b'[')
}

/// Whether some JSON object or array starts with `prefix`.
fn may_start_result(prefix: &[u8]) -> bool {
    // The parser reports a number that is cut after one of these as invalid rather than incomplete.
    let end = prefix.iter().rposition(|byte| !b"+-.eE".contains(byte)).map_or(prefix.len(), |last| last + 1);
    let prefix = &prefix[..end];
    prefix.trim_ascii_start().first().is_none_or(opens_result)
        && serde_json::from_slice::<IgnoredAny>(prefix).err().is_none_or(|error| error.is_eof())
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn logs_and_result_do_not_depend_on_read_sizes() {
        let long = format!(r#"{{"n":[-1.5e+3,true,null],"s":"\u00e9é\n{}"}}"#, "x".repeat(1000));
        let noise = "y".repeat(1000);
        let cases = [
            ("a\nb\n{}\n".to_owned(), "a\nb\n".to_owned(), Some("{}")),
            ("{\"a\":1}\n[INFO] b\n [2]".into(), "{\"a\":1}\n[INFO] b\n".into(), Some(" [2]")),
            (format!("{noise}\n{long}\n"), format!("{noise}\n"), Some(&long)),
            (format!("{long}{noise}"), format!("{long}{noise}"), None),
            (format!("{{}}{noise}\n"), format!("{{}}{noise}\n"), None),
            ("{}\r\n".into(), String::new(), Some("{}\r")),
            ("{}\n\n".into(), "{}\n\n".into(), None),
            ("5\n".into(), "5\n".into(), None),
            (String::new(), String::new(), None),
        ];
        for (output, expected_logs, expected) in cases {
            for size in [1, 2, 3, 300, 5000] {
                let (mut last, mut logs) = (LastLine::default(), Vec::new());
                output.as_bytes().chunks(size).for_each(|chunk| last.push(chunk, &mut logs).unwrap());
                let result = last.finish(&mut logs).unwrap().map(|result| String::from_utf8(result).unwrap());
                assert_eq!(result.as_deref(), expected, "{output} in reads of {size}");
                assert_eq!(String::from_utf8(logs).unwrap(), expected_logs, "{output} in reads of {size}");
            }
        }
    }

    #[test]
    fn a_line_that_cannot_be_the_result_is_logged_at_once() {
        for output in ["halfway\n", "halfway", "[INFO] halfway\n", "{}\nhalfway"] {
            let mut logs = Vec::new();
            LastLine::default().push(output.as_bytes(), &mut logs).unwrap();
            assert_eq!(logs, output.as_bytes());
        }
    }

    #[test]
    fn a_withheld_line_is_logged_at_the_flush_time_and_can_still_be_the_result() {
        let (mut process, output) = UnixStream::pair().unwrap();
        let (mut logs, mut collector) = UnixStream::pair().unwrap();
        process.write_all(b"{\"step\":1}\n").unwrap();
        let reader = std::thread::spawn(move || read_result(output, &mut logs, Some(Instant::now())).unwrap());
        let mut logged = [0; 11];
        collector.read_exact(&mut logged).unwrap();
        assert_eq!(&logged, b"{\"step\":1}\n");
        drop(process);
        assert_eq!(reader.join().unwrap().unwrap(), b"{\"step\":1}");
    }
}
