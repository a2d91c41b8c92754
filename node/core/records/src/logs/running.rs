//! Reads the lines of the activations that run on this node.
//!
//! Lines get their stamps when a follower first finds them, so an activation that nobody follows costs nothing.

use std::{ops::Range, sync::Arc};

use parking_lot::Mutex;
use protocol::{ByteSize, cancel::Named, messages};
use whisp_containers::logs::LiveLog;

use super::{Line, NOTE_STREAM, Origin, PAGE_BYTES, now, time_of};

/// The log of one running activation, with the stamps of its lines.
#[derive(Debug)]
pub struct RunningLog {
    activation: Named,
    log: LiveLog,
    limit: ByteSize,
    stamped: Mutex<Vec<Run>>,
}

/// Lines with consecutive stamps.
#[derive(Debug, Clone)]
struct Run {
    first_stamp: u64,
    lines: Range<usize>,
    /// It is the one line that says that the log has reached its limit.
    is_truncation: bool,
}

impl RunningLog {
    pub fn new(activation: Named, log: LiveLog, limit: ByteSize) -> Self {
        Self { activation, log, limit, stamped: Mutex::default() }
    }

    /// Stamps the new lines after `last`, and returns the lines that follow the stamp `after`.
    fn runs_after(&self, after: u64, last: &mut u64) -> Vec<Run> {
        let mut stamped = self.stamped.lock();
        if !stamped.last().is_some_and(|run| run.is_truncation) {
            let (known, (count, is_truncated)) =
                (stamped.last().map_or(0, |run| run.lines.end), self.log.count(self.limit));
            for (lines, is_truncation) in [(known..count, false), (count..count + usize::from(is_truncated), true)] {
                if !lines.is_empty() {
                    let first_stamp = *last + 1;
                    *last += lines.len() as u64;
                    stamped.push(Run { first_stamp, lines, is_truncation });
                }
            }
        }
        let unread = |run: &Run| {
            let skip = (after + 1).saturating_sub(run.first_stamp);
            let lines = run.lines.start + skip as usize..run.lines.end;
            (!lines.is_empty()).then_some(Run { first_stamp: run.first_stamp + skip, lines, ..*run })
        };
        stamped.iter().rev().map_while(unread).collect()
    }

    fn read(&self, run: &Run, bytes: usize) -> Vec<Line> {
        let Named { id, name } = &self.activation;
        if run.is_truncation {
            let (stream, text) = (NOTE_STREAM.to_owned(), messages::logs_truncated(self.limit.bytes()));
            return vec![Line {
                time: time_of(now()),
                stream,
                text,
                name: name.to_string(),
                origin: Origin::Activation(*id),
            }];
        }
        self.log.read(run.lines.clone(), bytes).iter().map(|text| Line::of_activation(text, name, *id)).collect()
    }
}

/// Holds the latest stamp of any activation's line. It begins at the clock, to exceed those of earlier processes.
#[derive(Debug)]
pub struct RunningLogs(Mutex<u64>);

impl Default for RunningLogs {
    fn default() -> Self {
        Self(Mutex::new(now()))
    }
}

impl RunningLogs {
    /// One page of the lines of `logs` that follow the stamp `after`, the next value for `after`, and whether more lines
    /// are waiting.
    pub fn read(&self, after: u64, logs: impl FnOnce() -> Vec<Arc<RunningLog>>) -> (Vec<Line>, u64, bool) {
        let mut runs = Vec::new();
        let newest = {
            // Held while the logs are listed, so that no other reader stamps a log that this one does not see.
            let mut last = self.0.lock();
            // A later stamp is from before a restart, after which the clock was set back.
            let after = if after > *last { 0 } else { after };
            for log in logs() {
                runs.extend(log.runs_after(after, &mut last).into_iter().map(|run| (run, Arc::clone(&log))));
            }
            *last
        };
        runs.sort_by_key(|(run, _)| run.first_stamp);
        let (mut lines, mut room) = (Vec::new(), PAGE_BYTES);
        for (run, log) in runs {
            for (stamp, line) in (run.first_stamp..).zip(log.read(&run, room)) {
                room = room.saturating_sub(line.size());
                lines.push(line);
                if room == 0 {
                    return (lines, stamp, true);
                }
            }
        }
        (lines, newest, false)
    }
}
