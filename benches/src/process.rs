//! Child processes that end with this program, and what the kernel says about them.

use std::{
    ffi::OsStr,
    fs, io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use anyhow::Context;
use rustix::process::{Pid, Signal};

/// The search path of an action.
const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A command with the environment that an action gets, in `folder`. Every floor and peer is started with it.
///
/// Inherited variables would change what is measured: `NODE_EXTRA_CA_CERTS` makes Node.js start about four times
/// slower, and `NODE_OPTIONS`, `GOMAXPROCS`, `ETCD_*` and `JAVA_TOOL_OPTIONS` reconfigure their programs.
pub fn clean_command(program: impl AsRef<OsStr>, folder: &Path) -> Command {
    let program = program.as_ref();
    let mut command = Command::new(find_program(program).unwrap_or_else(|| program.into()));
    command.env_clear().env("PATH", SEARCH_PATH).env("LANG", "C.UTF-8");
    command.envs([("HOME", folder), ("PWD", folder), ("TMPDIR", folder)]).current_dir(folder).stdin(Stdio::null());
    command
}

/// Looks `program` up in this process's `PATH`.
pub fn find_program(program: impl AsRef<OsStr>) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|folder| folder.join(program.as_ref())).find(|file| file.is_file())
}

/// Makes the kernel send `signal` to the child when the thread that starts it ends.
pub(crate) fn signal_on_death(command: &mut Command, signal: Signal) {
    // SAFETY: between fork and exec only this one system call is made; it neither allocates nor locks.
    unsafe {
        command.pre_exec(move || Ok(rustix::process::set_parent_process_death_signal(Some(signal))?));
    }
}

/// A child that is killed when this value goes, and asked to end when this program dies.
pub struct Owned {
    child: Child,
}

impl Owned {
    /// Starts `command`. `on_death`: the signal the child gets if this program is killed. Call it on the main thread:
    /// the kernel sends that signal when the starting *thread* ends.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn spawn(command: &mut Command, on_death: Signal) -> io::Result<Owned> {
        signal_on_death(command, on_death);
        Ok(Owned { child: command.spawn()? })
    }

    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Whether it ended by itself.
    ///
    /// # Errors
    /// If the kernel does not know the child.
    pub fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    pub fn child(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Sends SIGTERM, waits up to `grace`, then kills. Returns whether it ended by itself.
    pub fn end(&mut self, grace: Duration) -> bool {
        let until = Instant::now() + grace;
        if let Some(pid) = Pid::from_raw(self.child.id().cast_signed()) {
            let _ = rustix::process::kill_process(pid, Signal::TERM); // it may have ended already
        }
        while Instant::now() < until {
            if matches!(self.child.try_wait(), Ok(Some(_))) {
                return true;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        self.kill();
        false
    }

    /// Ends it without asking, as if the machine's operator had pulled a plug.
    pub fn kill(&mut self) {
        let _ = self.child.kill(); // fails only if it has ended
        let _ = self.child.wait();
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        if !matches!(self.child.try_wait(), Ok(Some(_))) {
            self.kill();
        }
    }
}

/// Bytes in the unit that reports call MB.
pub const MIB: f64 = 1024.0 * 1024.0;

/// Memory of a process in bytes.
#[derive(Debug, Clone, Copy, serde::Serialize)]
pub struct Memory {
    /// Everything that is in memory, shared libraries and file pages included (`VmRSS`).
    pub resident_bytes: u64,
    /// What only this process has: heap and stacks (`RssAnon`).
    pub anonymous_bytes: u64,
}

/// # Errors
/// If the process has ended.
pub fn memory(pid: u32) -> anyhow::Result<Memory> {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).context("the process has ended")?;
    let bytes = |field: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        let kib = line.and_then(|rest| rest.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok());
        kib.map(|kib| kib * 1024).with_context(|| format!("/proc/{pid}/status has no {field}"))
    };
    Ok(Memory { resident_bytes: bytes("VmRSS")?, anonymous_bytes: bytes("RssAnon")? })
}

/// Processor time that the process has used, threads that ended included, without its children.
///
/// # Errors
/// If the process has ended.
pub fn cpu_time(pid: u32) -> anyhow::Result<Duration> {
    let mut clock = 0;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // The process's CPU clock counts nanoseconds, and `/proc` only hundredths of a second.
    // SAFETY: both calls write only to the local variables that they are given.
    let is_read = unsafe {
        libc::clock_getcpuclockid(pid.cast_signed(), &raw mut clock) == 0
            && libc::clock_gettime(clock, &raw mut time) == 0
    };
    anyhow::ensure!(is_read, "the process has ended");
    Ok(Duration::new(time.tv_sec.try_into()?, time.tv_nsec.try_into()?))
}

/// The CPU time of the processes `pids` and of all their descendants, including those that have exited.
///
/// # Errors
/// If one of `pids` has ended.
pub fn cpu_time_with_descendants(pids: &[u32]) -> anyhow::Result<Duration> {
    let mut total = Duration::ZERO;
    for pid in pids {
        total += stat_times(*pid)?;
        // One that exits meanwhile is counted with its parent next time.
        total += descendants(*pid)?.into_iter().filter_map(|child| stat_times(child).ok()).sum::<Duration>();
    }
    Ok(total)
}

/// The sum of `utime`, `stime`, `cutime` and `cstime`.
fn stat_times(pid: u32) -> anyhow::Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).context("the process has ended")?;
    // The name may hold spaces and brackets; after the last bracket comes the third field.
    let fields = stat.rsplit_once(") ").map_or("", |(_, rest)| rest).split(' ');
    let ticks: Option<u64> = fields.skip(11).take(4).map(|field| field.parse::<u64>().ok()).sum();
    let per_second = rustix::param::clock_ticks_per_second();
    Ok(Duration::from_secs_f64(ticks.context("/proc/PID/stat has no times")? as f64 / per_second as f64))
}

/// The CPU time of the processes `pids` together.
///
/// # Errors
/// If one has ended.
pub fn total_cpu_time(pids: &[u32]) -> anyhow::Result<Duration> {
    pids.iter().map(|pid| cpu_time(*pid)).sum()
}

/// Name and processor time of each thread that lives.
///
/// # Errors
/// If the process has ended.
pub fn cpu_time_by_thread(pid: u32) -> anyhow::Result<Vec<(String, Duration)>> {
    let mut threads = Vec::new();
    for entry in fs::read_dir(format!("/proc/{pid}/task")).context("the process has ended")? {
        let path = entry?.path();
        // A thread may end while we look.
        if let (Ok(name), Ok(time)) = (fs::read_to_string(path.join("comm")), scheduled(&path)) {
            threads.push((name.trim().to_owned(), time));
        }
    }
    Ok(threads)
}

/// From the scheduler, in nanoseconds.
fn scheduled(folder: &Path) -> anyhow::Result<Duration> {
    let text = fs::read_to_string(folder.join("schedstat"))?;
    let nanoseconds =
        text.split(' ').next().and_then(|first| first.parse().ok()).context("schedstat is not a number")?;
    Ok(Duration::from_nanos(nanoseconds))
}

/// All descendants of a process.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn descendants(pid: u32) -> anyhow::Result<Vec<u32>> {
    let mut parents = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let Some(child) = entry?.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        let Ok(stat) = fs::read_to_string(format!("/proc/{child}/stat")) else { continue };
        let parent = stat.rsplit_once(") ").and_then(|(_, rest)| rest.split(' ').nth(1)?.parse::<u32>().ok());
        parents.extend(parent.map(|parent| (child, parent)));
    }
    let mut found = vec![pid];
    let mut next = 0;
    while next < found.len() {
        let parent = found[next];
        found.extend(parents.iter().filter(|(_, of)| *of == parent).map(|(child, _)| *child));
        next += 1;
    }
    found.remove(0);
    Ok(found)
}

/// The processes `pids` and all their descendants.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn with_descendants(pids: &[u32]) -> anyhow::Result<Vec<u32>> {
    let mut all = pids.to_vec();
    for pid in pids {
        all.extend(descendants(*pid)?);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clean_command_inherits_no_variable() -> anyhow::Result<()> {
        let output = String::from_utf8(clean_command("env", Path::new("/")).output()?.stdout)?;
        let mut names: Vec<&str> = output.lines().filter_map(|line| line.split('=').next()).collect();
        names.sort_unstable();
        assert_eq!(names, ["HOME", "LANG", "PATH", "PWD", "TMPDIR"]);
        Ok(())
    }

    #[test]
    fn a_child_is_seen_and_ends_with_its_owner() -> anyhow::Result<()> {
        let child = Owned::spawn(Command::new("sleep").arg("60"), Signal::KILL)?;
        let pid = child.id();
        assert!(descendants(std::process::id())?.contains(&pid));
        assert!(memory(std::process::id())?.resident_bytes > 1_000_000);
        assert!(!cpu_time_by_thread(std::process::id())?.is_empty());
        let busy_until = Instant::now() + Duration::from_millis(60);
        let before = cpu_time(std::process::id())?;
        while Instant::now() < busy_until || cpu_time(std::process::id())? == before {}
        drop(child);
        assert!(!Path::new(&format!("/proc/{pid}")).exists());
        Ok(())
    }
}
