//! Measures the CPU use of a container's processes. It reads `/proc`, so it needs neither cgroups nor an engine.

use std::{
    fs,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// The shortest interval between two samples of a container. A sample costs a few hundred microseconds.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(25);
/// Quick calls share a lap, up to this many of them and for at most this long.
const MAX_CALLS_PER_LAP: u32 = 16;
const MAX_LAP: Duration = Duration::from_millis(250);
/// A sample reads at most this many threads, which bounds what a container can make the node do.
const MAX_THREADS: usize = 256;
/// The position of `cutime` in a `stat` file, counted from the state. `cstime` follows.
const CHILD_TIME_FIELD: usize = 13;

/// A container at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CpuSample {
    pub runnable_threads: f32,
    /// The CPU time of its current call.
    pub used: Duration,
}

/// The CPU time of consecutive calls.
#[derive(Debug, Clone, Copy)]
pub struct CpuLap {
    pub calls: u32,
    pub used: Duration,
}

#[derive(Debug, Default)]
pub struct CpuMeter {
    /// The container's own CPU quota, in cores.
    quota: Option<f32>,
    state: Mutex<Readings>,
}

#[derive(Debug, Default)]
struct Readings {
    /// The processes from which all others descend.
    roots: Vec<i32>,
    /// As of the last sample. If it is empty, the next lap reads it.
    tree: ProcessTree,
    /// The CPU time when the current call began.
    lap_start: Duration,
    calls: u32,
    /// The calls that have ended since the last lap, and when that was.
    unmeasured: u32,
    last_lap: Option<Instant>,
    /// The mean of the last lap that had only quick calls.
    quick_call: Duration,
}

#[derive(Debug, Default)]
struct ProcessTree {
    pids: Vec<i32>,
    runnable_threads: usize,
    /// The CPU time of the children that these processes have waited for.
    reaped: Duration,
}

impl CpuMeter {
    pub(crate) fn new(roots: Vec<i32>, quota: Option<f32>) -> Self {
        Self { quota, state: Mutex::new(Readings { roots, ..Readings::default() }) }
    }

    pub(crate) fn set_roots(&self, roots: Vec<i32>) {
        let mut state = self.state.lock();
        state.roots = roots;
        state.tree = ProcessTree::default();
    }

    /// Reads two small files per thread.
    pub(crate) fn sample(&self) -> CpuSample {
        let roots = self.state.lock().roots.clone();
        let tree = ProcessTree::read(roots);
        let runnable_threads = (tree.runnable_threads as f32).min(self.quota.unwrap_or(f32::INFINITY));
        let total = tree.cpu_time().unwrap_or_default();
        let mut state = self.state.lock();
        state.tree = tree;
        CpuSample { runnable_threads, used: total.saturating_sub(state.lap_start) }
    }

    /// The first lap, which ends with an initialization that has taken `elapsed`.
    ///
    /// The initialization may have started processes. After a short one, the search for them is left to the next lap, so that
    /// it does not delay the first call. They have used little CPU time until then.
    pub(crate) fn initialization_lap(&self, elapsed: Duration) -> Duration {
        if elapsed >= SAMPLE_INTERVAL {
            self.sample();
            return self.lap();
        }
        let used = self.lap();
        self.state.lock().tree = ProcessTree::default();
        used
    }

    /// Measures a call that has ended, together with the quick calls before it. A call that `is_quick` itself may be left to
    /// a later lap. Returns the lap, and this call's part of it.
    pub(crate) fn end_call(&self, is_quick: bool, now: Instant) -> Option<(CpuLap, Duration)> {
        let mut state = self.state.lock();
        state.calls = state.calls.wrapping_add(1);
        state.unmeasured += 1;
        let has_room = state.unmeasured < MAX_CALLS_PER_LAP && state.last_lap.is_some_and(|last| now < last + MAX_LAP);
        if is_quick && has_room && state.calls > MAX_CALLS_PER_LAP {
            return None;
        }
        state.last_lap = Some(now);
        let lap = CpuLap { used: state.lap(), calls: std::mem::take(&mut state.unmeasured) };
        if is_quick {
            state.quick_call = lap.used / lap.calls;
        }
        let used = lap.used.saturating_sub(state.quick_call * (lap.calls - 1));
        Some((lap, used))
    }

    /// Whether the last call was left to a later lap. Other readings can then wait as well.
    pub(crate) fn has_skipped_call(&self) -> bool {
        self.state.lock().unmeasured > 0
    }

    /// By how much the container's CPU time exceeds `total`. It ends no lap, and reads no file for an idle container.
    pub fn used_beyond(&self, total: Duration) -> Duration {
        if self.state.lock().tree.cpu_time() != Some(total) {
            self.sample();
        }
        self.state.lock().tree.cpu_time().unwrap_or_default().saturating_sub(total)
    }

    /// The CPU time since the previous lap. It takes one system call per process, unless one has exited.
    pub(crate) fn lap(&self) -> Duration {
        self.state.lock().lap()
    }
}

impl Readings {
    fn lap(&mut self) -> Duration {
        let total = self.tree.cpu_time().or_else(|| {
            self.tree = ProcessTree::read(self.roots.clone());
            self.tree.cpu_time()
        });
        let total = total.unwrap_or(self.lap_start);
        total.saturating_sub(std::mem::replace(&mut self.lap_start, total))
    }
}

impl ProcessTree {
    /// Skips the processes that exit meanwhile.
    fn read(mut pending: Vec<i32>) -> Self {
        let (mut tree, mut budget) = (Self::default(), MAX_THREADS);
        while let Some(pid) = pending.pop().filter(|_| budget > 0) {
            let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { continue };
            let mut reaped = Duration::ZERO;
            for thread in threads.flatten().take(budget) {
                budget -= 1;
                // A process chooses its own name, which need not be UTF-8.
                let read = |name| {
                    String::from_utf8_lossy(&fs::read(thread.path().join(name)).unwrap_or_default()).into_owned()
                };
                if let Some((is_runnable, child_time)) = parse_stat(&read("stat")) {
                    tree.runnable_threads += usize::from(is_runnable);
                    reaped = child_time;
                }
                pending.extend(read("children").split_whitespace().filter_map(|child| child.parse::<i32>().ok()));
            }
            tree.pids.push(pid);
            tree.reaped += reaped;
        }
        tree
    }

    /// `None` if the tree must be read again.
    fn cpu_time(&self) -> Option<Duration> {
        let own: Duration = self.pids.iter().copied().map(process_time).sum::<Option<Duration>>()?;
        (!self.pids.is_empty()).then_some(own + self.reaped)
    }
}

/// Whether the thread is runnable, and the CPU time of its process's reaped children.
fn parse_stat(stat: &str) -> Option<(bool, Duration)> {
    let (_, fields) = stat.rsplit_once(") ")?;
    let child_times = fields.split(' ').skip(CHILD_TIME_FIELD).take(2);
    let ticks: u64 = child_times.map(|field| field.parse::<u64>().ok()).sum::<Option<u64>>()?;
    Some((fields.starts_with('R'), Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second())))
}

fn process_time(pid: i32) -> Option<Duration> {
    // This is the ID that `clock_getcpuclockid` returns, without its extra system call.
    let clock = (!pid << 3) | 2;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is valid for writing.
    let status = unsafe { libc::clock_gettime(clock, &raw mut time) };
    // libfaketime can shift this clock below zero.
    let seconds: u64 = time.tv_sec.try_into().ok()?;
    (status == 0).then(|| Duration::new(seconds, time.tv_nsec as u32))
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        process::{Command, Stdio},
    };

    use super::*;

    #[test]
    fn a_name_cannot_forge_the_state() {
        let stat = "7 (x) R 1) S 1 7 7 0 -1 0 0 0 0 0 5 5 30 20 20 0 1";
        assert_eq!(parse_stat(stat), Some((false, Duration::from_millis(500))));
    }

    #[test]
    fn quick_calls_share_a_lap_and_each_call_is_in_one() {
        let (meter, now) = (CpuMeter::new(vec![std::process::id() as i32], None), Instant::now());
        let end = |is_quick, now| meter.end_call(is_quick, now).map(|(lap, _)| lap.calls);
        let laps = Vec::from_iter((0..50).filter_map(|_| end(true, now)));
        assert_eq!(laps, [vec![1; 16], vec![16; 2]].concat());
        assert!(meter.has_skipped_call());
        assert_eq!([end(false, now), end(true, now), end(true, now + MAX_LAP)], [Some(3), None, Some(2)]);
    }

    #[test]
    fn a_child_counts_while_it_runs_and_after_it_has_exited() {
        // The kernel ends the child after a second of CPU time.
        let script = "(ulimit -t 1; echo; while :; do :; done); echo; read line";
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut shell = command.spawn().unwrap();
        let mut lines = BufReader::new(shell.stdout.take().unwrap()).lines();
        let meter = CpuMeter::new(vec![shell.id() as i32], Some(0.5));
        lines.next();
        assert_eq!(meter.sample().runnable_threads, 0.5);
        lines.next();
        assert!(meter.lap() > Duration::from_millis(500));
        assert!(meter.lap() < Duration::from_millis(500));
        shell.wait().unwrap();
    }

    #[test]
    fn a_process_that_the_initialization_has_started_is_counted() {
        // The subshell stays alive after its child has used a second of CPU time.
        let script = "read line; ( (ulimit -t 1; while :; do :; done); echo; read line); exit";
        for (elapsed, counts_as_start) in [(Duration::ZERO, false), (SAMPLE_INTERVAL, true)] {
            let mut command = Command::new("sh");
            command.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
            let mut shell = command.spawn().unwrap();
            let meter = CpuMeter::new(vec![shell.id() as i32], None);
            meter.sample();
            writeln!(shell.stdin.as_ref().unwrap()).unwrap();
            BufReader::new(shell.stdout.take().unwrap()).lines().next();
            let laps = [meter.initialization_lap(elapsed), meter.lap()];
            assert_eq!(laps.map(|used| used > Duration::from_millis(500)), [counts_as_start, !counts_as_start]);
            shell.wait().unwrap();
        }
    }
}
