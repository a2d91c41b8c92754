//! Splits the output of an app's containers into lines, limits their rate, and queues them for the disk. It does no
//! I/O, and counts every line that it drops.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use memchr::{memchr, memchr_iter};

use super::{NOTE_STREAM, now, segments::Entry};

/// Bytes of stored lines per second, for one app on one node.
const RATE: i64 = 1 << 20;
/// What an app may write at once after a quiet time.
const BURST: i64 = 2 << 20;
/// What an app may queue while the disk is slow.
const MAX_QUEUED: usize = 4 << 20;
/// Longer lines are split.
const MAX_LINE: usize = 16 << 10;
/// The shortest time between two reports of dropped lines.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Issues the stamps of all apps on a node.
#[derive(Debug, Default)]
pub(super) struct Stamps(AtomicU64);

impl Stamps {
    /// The time `now`, unless that is not above the previous stamp.
    fn next(&self, now: u64) -> u64 {
        self.advance_to(now.saturating_sub(1));
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub fn advance_to(&self, stamp: u64) {
        self.0.fetch_max(stamp, Ordering::SeqCst);
    }

    pub fn last(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// Why lines were dropped.
#[derive(Debug, Clone, Copy)]
pub(super) enum Loss {
    Rate,
    Disk,
}

/// One output stream of one container.
#[derive(Debug)]
pub(super) struct Source {
    stream: &'static str,
    label: String,
    /// The line that has not ended yet.
    partial: Vec<u8>,
    /// The start of that line was dropped, so the rest is too.
    is_cut: bool,
}

impl Source {
    pub fn new(stream: &'static str, label: &str) -> Self {
        Self { stream, label: label.to_owned(), partial: Vec::new(), is_cut: false }
    }
}

/// The lines of one app that are not on the disk yet.
#[derive(Debug)]
pub(super) struct Intake {
    /// Encoded entries.
    queued: Vec<u8>,
    /// Bytes that may be queued now. A line may overdraw it.
    allowance: i64,
    refilled: Instant,
    /// Unreported lines, by [`Loss`].
    dropped: [u64; 2],
    reported: Option<Instant>,
    /// The version that the reports name.
    pub version: String,
}

impl Intake {
    pub fn new(now: Instant) -> Self {
        let (queued, version) = (Vec::new(), String::new());
        Self { queued, allowance: BURST, refilled: now, dropped: [0; 2], reported: None, version }
    }

    pub fn write(&mut self, source: &mut Source, mut bytes: &[u8], stamps: &Stamps, at: Instant) {
        let earned = at.saturating_duration_since(self.refilled).as_secs_f64() * RATE as f64;
        self.allowance = self.allowance.saturating_add(earned as i64).min(BURST);
        self.refilled = self.refilled.max(at);
        if source.is_cut {
            let Some(end) = memchr(b'\n', bytes) else { return };
            (source.is_cut, bytes) = (false, &bytes[end + 1..]);
        }
        let now = now();
        while !bytes.is_empty() {
            if self.allowance <= 0 || self.queued.len() >= MAX_QUEUED {
                // A flood costs only this count.
                source.is_cut = !bytes.ends_with(b"\n");
                source.partial.clear();
                let lines = memchr_iter(b'\n', bytes).count() as u64 + u64::from(source.is_cut);
                return self.lose(if self.allowance <= 0 { Loss::Rate } else { Loss::Disk }, lines);
            }
            let room = MAX_LINE - source.partial.len();
            let end = memchr(b'\n', &bytes[..bytes.len().min(room + 1)]);
            let (taken, rest) = bytes.split_at(end.unwrap_or(bytes.len().min(room)));
            source.partial.extend_from_slice(taken);
            bytes = if end.is_some() { &rest[1..] } else { rest };
            if end.is_some() {
                source.partial.pop_if(|last| *last == b'\r');
                self.queue(source, source.partial.len(), stamps.next(now));
            } else if !rest.is_empty() {
                self.queue(source, whole_characters(&source.partial), stamps.next(now));
            }
        }
    }

    /// Queues the line that the container did not end.
    pub fn finish(&mut self, source: &mut Source, stamps: &Stamps) {
        if !source.partial.is_empty() {
            self.queue(source, source.partial.len(), stamps.next(now()));
        }
    }

    fn queue(&mut self, source: &mut Source, length: usize, stamp: u64) {
        let before = self.queued.len();
        Entry { stamp, stream: source.stream, label: &source.label, text: &source.partial[..length] }
            .encode(&mut self.queued);
        source.partial.drain(..length);
        self.allowance -= (self.queued.len() - before) as i64;
    }

    pub fn lose(&mut self, loss: Loss, lines: u64) {
        self.dropped[loss as usize] += lines;
    }

    /// Queues a line about the dropped ones, unless the previous one is recent.
    pub fn report(&mut self, stamps: &Stamps, at: Instant) {
        if self.reported.is_some_and(|reported| at.saturating_duration_since(reported) < REPORT_INTERVAL) {
            return;
        }
        let reasons = ["the app wrote more than 1 MB per second", "the node's disk was full, slow or failing"];
        for (count, reason) in
            std::mem::take(&mut self.dropped).into_iter().zip(reasons).filter(|(count, _)| *count > 0)
        {
            let text =
                format!("{count} {} dropped because {reason}.", if count == 1 { "line was" } else { "lines were" });
            Entry { stamp: stamps.next(now()), stream: NOTE_STREAM, label: &self.version, text: text.as_bytes() }
                .encode(&mut self.queued);
            self.reported = Some(at);
        }
    }

    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.queued)
    }

    /// Whether there is nothing to write or report.
    pub fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.dropped == [0; 2]
    }
}

/// The length of `bytes` without a last character that is incomplete.
fn whole_characters(bytes: &[u8]) -> usize {
    let start = (bytes.len().saturating_sub(3)..bytes.len()).rfind(|&index| bytes[index] >= 0xc0);
    start.filter(|&start| str::from_utf8(&bytes[start..]).is_err()).unwrap_or(bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(intake: &mut Intake) -> Vec<String> {
        Entry::all(&intake.take()).map(|entry| String::from_utf8(entry.text.to_vec()).unwrap()).collect()
    }

    #[test]
    fn lines_are_the_same_however_the_output_is_split_into_reads() {
        let (full, long) = ("x".repeat(MAX_LINE), format!("ab{}", "€".repeat(MAX_LINE / 2)));
        let output = format!("one\r\n\n{full}\n{long}\nlast");
        for size in [1, 7, 4096, MAX_LINE, output.len()] {
            let (at, stamps) = (Instant::now(), Stamps::default());
            let (mut intake, mut source) = (Intake::new(at), Source::new("stdout", "0.0.1"));
            output.as_bytes().chunks(size).for_each(|read| intake.write(&mut source, read, &stamps, at));
            intake.finish(&mut source, &stamps);
            let (head, rest) = long.split_at(MAX_LINE - 2);
            assert_eq!(texts(&mut intake), ["one", "", &full, head, rest, "last"], "reads of {size} bytes");
        }
    }

    #[test]
    fn a_flood_is_limited_and_every_dropped_line_is_counted() {
        let (at, stamps) = (Instant::now(), Stamps::default());
        let (mut intake, mut source) = (Intake::new(at), Source::new("stdout", "0.0.1"));
        let output = "twenty bytes of text\n".repeat(500_000) + "cut ";
        output.as_bytes().chunks(4096).for_each(|read| intake.write(&mut source, read, &stamps, at));
        assert!(intake.queued.len() < BURST as usize + 100);
        let kept = texts(&mut intake);
        assert!(kept.iter().all(|text| text == "twenty bytes of text"));

        intake.report(&stamps, at);
        intake.lose(Loss::Disk, 1);
        intake.report(&stamps, at);
        intake.write(&mut source, b"off\nwhole\n", &stamps, at + REPORT_INTERVAL);
        intake.report(&stamps, at + REPORT_INTERVAL);
        let dropped = 500_001 - kept.len();
        let expected = [
            &format!("{dropped} lines were dropped because the app wrote more than 1 MB per second."),
            "whole",
            "1 line was dropped because the node's disk was full, slow or failing.",
        ];
        assert_eq!(texts(&mut intake), expected);
        assert!(intake.is_empty());
    }

    #[test]
    fn a_stalled_disk_bounds_the_queue() {
        let (at, stamps) = (Instant::now(), Stamps::default());
        let (mut intake, mut source) = (Intake::new(at), Source::new("stdout", "0.0.1"));
        let output = format!("{}\n", "x".repeat(999)).repeat(900);
        (0..10)
            .for_each(|second| intake.write(&mut source, output.as_bytes(), &stamps, at + Duration::from_secs(second)));
        assert!(intake.queued.len() < MAX_QUEUED + 1100);
        let kept = texts(&mut intake).len() as u64;
        assert_eq!(intake.dropped, [0, 9000 - kept]);
    }
}
