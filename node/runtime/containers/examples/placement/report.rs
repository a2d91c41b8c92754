//! How a simulation went.

use std::fmt;

use whisp_containers::StartKind;

/// What was called, and what ended, while it was measured.
#[derive(Debug, Clone, Default)]
pub struct Report {
    pub calls: u64,
    /// Sent to another node; some several times.
    pub forwarded: u64,
    /// Not taken by it.
    pub sent_back: u64,
    /// The node had no room in its queue.
    pub refused: u64,
    /// Activations a second that ended.
    pub per_second: f64,
    cold: u64,
    /// From the call to the answer, seconds.
    times: Vec<f64>,
    /// The part of it in which the activation did not get on.
    delays: Vec<f64>,
}

impl Report {
    /// An activation was answered after `time`, of which it would have needed `run` alone. `start`: as in
    /// [`Ended`](super::host::Ended).
    pub(super) fn ended(&mut self, time: f64, run: f64, start: Option<StartKind>) {
        match start {
            None => self.refused += 1,
            Some(start) => {
                self.cold += u64::from(start != StartKind::Warm);
                self.times.push(time);
                self.delays.push(time - run);
            }
        }
    }

    /// `measured`: for how many seconds.
    pub(super) fn finish(&mut self, measured: f64) {
        self.times.sort_unstable_by(f64::total_cmp);
        self.delays.sort_unstable_by(f64::total_cmp);
        self.per_second = self.times.len() as f64 / measured;
    }

    /// The time that `part` of the activations needed at most, seconds.
    pub fn time(&self, part: f64) -> f64 {
        quantile(&self.times, part)
    }

    /// Part of the activations for which a container was started.
    pub fn cold(&self) -> f64 {
        self.cold as f64 / self.times.len().max(1) as f64
    }
}

/// `sorted`: ascending.
fn quantile(sorted: &[f64], part: f64) -> f64 {
    let at = (sorted.len() as f64 * part) as usize;
    sorted.get(at).copied().unwrap_or(f64::INFINITY)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let a_call = |count: u64| count as f64 / self.calls.max(1) as f64;
        write!(
            f,
            "{:5.0}/s, p50 {:5.1} ms, p99 {:6.1} ms, p99 of delay {:5.1} ms, {:5.2} % cold, \
             a call was sent {:.2} times and back {:.2} times, {} refused",
            self.per_second,
            self.time(0.5) * 1e3,
            self.time(0.99) * 1e3,
            quantile(&self.delays, 0.99) * 1e3,
            self.cold() * 1e2,
            a_call(self.forwarded),
            a_call(self.sent_back),
            self.refused
        )
    }
}
