//! CPU profiles of nodes and their containers, taken with `perf`.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt::{self, Display, Formatter},
    fs::{self, File},
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, ensure};
use rustix::process::Signal;

use crate::process::{self, Owned};

/// A timer, because many virtual machines have no hardware counters. The odd rate avoids lockstep with other timers.
const SAMPLING: [&str; 4] = ["--event", "cpu-clock", "--freq", "1999"];
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const KERNEL: &str = "[k] ";
const TOP_SYMBOLS: usize = 12;
const SYMBOL_WIDTH: usize = 130;
/// Symbols are listed for thread groups with at least this percentage of all samples.
const MIN_GROUP_PERCENT: f64 = 3.0;

/// Records profiles, and keeps their data for `perf report`.
#[derive(Debug)]
pub struct Profiler {
    folder: PathBuf,
    /// The profiles that have not been read yet.
    recorded: RefCell<Vec<Recording>>,
}

/// Samples of the whole machine, of which those of `pids` make a profile.
#[derive(Debug)]
struct Recording {
    title: String,
    data: PathBuf,
    pids: Vec<String>,
}

impl Profiler {
    /// # Errors
    /// If `perf` is not installed, or `folder` cannot be created.
    pub fn new(folder: PathBuf) -> anyhow::Result<Profiler> {
        process::find_program("perf").context("--profile needs perf, from Debian's package linux-perf")?;
        fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(Profiler { folder, recorded: RefCell::default() })
    }

    /// Samples `nodes` and their descendants while `load` runs.
    ///
    /// # Errors
    /// If `load` fails, or `perf` records nothing.
    pub async fn record<T>(
        &self,
        title: String,
        nodes: &[u32],
        load: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<()> {
        let words: Vec<&str> = title.split(|c: char| !c.is_ascii_alphanumeric()).filter(|w| !w.is_empty()).collect();
        let data = self.folder.join(format!("{}.data", words.join("-")));
        let log = self.folder.join("perf.log");
        // An earlier run's profile must not pass for this one.
        File::create(&data).with_context(|| format!("cannot write {}", data.display()))?;
        // perf can crash if a thread ends while it attaches to processes, so it samples all of them.
        let mut command = Command::new("perf");
        command.args(["record", "--no-buildid", "--no-bpf-event"]).args(SAMPLING).arg("--all-cpus");
        command.arg("--output").arg(&data).stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
        let mut perf = Owned::spawn(&mut command, Signal::TERM).context("cannot start perf")?;
        load.await?;
        perf.end(STOP_TIMEOUT);
        ensure!(fs::metadata(&data)?.len() > 0, "perf recorded nothing: {}", fs::read_to_string(log)?);
        let pids: Vec<String> = process::with_descendants(nodes)?.iter().map(u32::to_string).collect();
        self.recorded.borrow_mut().push(Recording { title, data, pids });
        Ok(())
    }

    /// Reads the profiles that were recorded since the last call.
    ///
    /// Call it after the nodes have stopped. While they run, perf looks for their binary in the mount namespace of a
    /// sandbox, and resolves none of its symbols.
    ///
    /// # Errors
    /// If a profile has no samples.
    pub fn take_profiles(&self) -> anyhow::Result<Vec<Profile>> {
        let read = |Recording { title, data, pids }: Recording| {
            let mut command = Command::new("perf");
            command.args(["report", "--stdio", "--quiet", "--fields", "sample,comm,sym", "--sort", "comm,sym"]);
            command.args(["--pid", &pids.join(",")]);
            let report = command.args(["--field-separator", "\t", "--input"]).arg(&data).output()?;
            let groups = parse(&String::from_utf8_lossy(&report.stdout));
            ensure!(!groups.is_empty(), "no samples for {title}: {}", String::from_utf8_lossy(&report.stderr));
            Ok(Profile { title, data, groups })
        };
        self.recorded.take().into_iter().map(read).collect()
    }
}

/// CPU samples by thread group and symbol.
#[derive(Debug)]
pub struct Profile {
    title: String,
    data: PathBuf,
    /// The busiest first.
    groups: Vec<Group>,
}

/// Threads whose names differ only in a trailing number.
#[derive(Debug, PartialEq, Eq)]
struct Group {
    name: String,
    samples: u64,
    /// The busiest first.
    symbols: Vec<(String, u64)>,
}

/// Reads lines of a sample count, a thread name and a symbol, separated by tabs.
fn parse(report: &str) -> Vec<Group> {
    let mut groups: BTreeMap<&str, BTreeMap<&str, u64>> = BTreeMap::new();
    for line in report.lines() {
        let fields: Vec<&str> = line.split('\t').map(str::trim).collect();
        let [samples, thread, symbol, ..] = fields[..] else { continue };
        let Ok(samples) = samples.parse::<u64>() else { continue };
        let group = thread.trim_end_matches(|c: char| c.is_ascii_digit() || " -:#.".contains(c));
        let symbol = if symbol.starts_with("[.] 0x") { "[.] (compiled at run time, or stripped)" } else { symbol };
        *groups.entry(group).or_default().entry(symbol).or_default() += samples;
    }
    let group = |(name, symbols): (&str, BTreeMap<&str, u64>)| {
        let mut symbols: Vec<_> = symbols.into_iter().map(|(symbol, samples)| (symbol.to_owned(), samples)).collect();
        symbols.sort_by_key(|(_, samples)| std::cmp::Reverse(*samples));
        Group { name: name.to_owned(), samples: symbols.iter().map(|(_, samples)| samples).sum(), symbols }
    };
    let mut groups: Vec<Group> = groups.into_iter().map(group).collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.samples));
    groups
}

impl Display for Profile {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let total: u64 = self.groups.iter().map(|group| group.samples).sum();
        let percent = |samples: u64| 100.0 * samples as f64 / total as f64;
        writeln!(f, "\nprofile of {}: {total} samples in {}", self.title, self.data.display())?;
        for Group { name, samples, symbols } in &self.groups {
            let kernel = symbols.iter().filter(|(symbol, _)| symbol.starts_with(KERNEL)).map(|(_, samples)| samples);
            writeln!(f, "  {:5.1}%  {name} (kernel: {:.1}%)", percent(*samples), percent(kernel.sum()))?;
            if percent(*samples) >= MIN_GROUP_PERCENT {
                for (symbol, samples) in symbols.iter().take(TOP_SYMBOLS) {
                    writeln!(f, "      {:5.1}%  {symbol:.SYMBOL_WIDTH$}", percent(*samples))?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_summed_by_thread_group_and_symbol() {
        let report = "# comment\n 30\thttp-0 \t[k] write\n 30\thttp-1 \t[k] write\n 15\thttp-1\t[.] parse\n\
                      \n 20\tnode\t[.] 0x01\n 5\tnode\t[.] 0x02\n";
        let profile = Profile { title: "warm".to_owned(), data: "warm.data".into(), groups: parse(report) };
        let expected = "
profile of warm: 100 samples in warm.data
   75.0%  http (kernel: 60.0%)
       60.0%  [k] write
       15.0%  [.] parse
   25.0%  node (kernel: 0.0%)
       25.0%  [.] (compiled at run time, or stripped)
";
        assert_eq!(profile.to_string(), expected);
    }
}
