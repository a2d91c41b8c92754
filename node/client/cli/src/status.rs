//! `whisp status`.

use std::{cmp::Reverse, fmt::Write};

use serde_json::json;
use whisp_admin_api::{
    ActionReport, Audience, BackupStatus, CertificateSource, DiskUsage, FaultTolerance, FullStatus, MemoryUsage,
    Problem, Severity, Status, TimerReport, TimersMs, TlsStatus, UpgradeProgress,
};

use super::{CliError, Target, admin_token::time, backup::mb, client, print};

pub fn run(target: &Target) -> Result<(), CliError> {
    let full = client::get::<FullStatus>(target, "/status");
    if full.is_err()
        && let Some(problems) = client::startup_problems(target)
    {
        print(target, &render_problems(&problems), &json!({ "ready": false, "problems": problems }))?;
    }
    let full = full?;
    let upgrade = full.upgrade.as_ref().map(render_upgrade).unwrap_or_default();
    let timers = full.timers.as_ref().map(render_timers).unwrap_or_default();
    let tls = full.tls.as_ref().map(render_tls).unwrap_or_default();
    let backups = full.backups.as_ref().map(render_backups).unwrap_or_default();
    let mut token = Lines(String::new());
    token.add("WARNING", full.token_warning.clone().unwrap_or_default());
    token.add("WARNING", full.migration_warning.clone().unwrap_or_default());
    let known = full.known_problems();
    let problems = render_problems(&known);
    let status = render(&full.status, full.disk_usage.as_ref(), full.memory_usage.as_ref());
    print(
        target,
        &(problems + &status + &render_cluster(&full) + &token.0 + &tls + &backups + &timers + &upgrade),
        &full,
    )?;
    // A script that asks for JSON judges the problems itself.
    match known.iter().find(|problem| problem.severity == Severity::Error) {
        Some(problem) if !target.json => {
            Err(CliError::Refused(format!("the status has an error: {}", problem.message)))
        }
        _ => Ok(()),
    }
}

fn render_problems(problems: &[Problem]) -> String {
    let mut lines = Lines(String::new());
    for Problem { severity, message, fix, .. } in problems {
        let label = if *severity == Severity::Error { "ERROR" } else { "WARNING" };
        lines.add(label, format!("{message}\nfix: {fix}"));
    }
    lines.0
}

/// The tolerance and the shared settings. A single node gets no lines.
fn render_cluster(full: &FullStatus) -> String {
    let has_peers = full.upgrade.as_ref().is_some_and(|upgrade| upgrade.members.len() > 1);
    let text = match full.tolerance.tolerated_failures.filter(|_| has_peers) {
        None => return String::new(),
        Some(0) => "the next failure of a node can stop a part of the cluster".to_owned(),
        Some(1) => "any 1 node can fail".to_owned(),
        Some(count) => format!("any {count} nodes can fail"),
    };
    let mut lines = Lines(String::new());
    lines.add("tolerance", text);
    let FaultTolerance { tolerated_zones, required_zones, .. } = &full.tolerance;
    if !tolerated_zones.is_empty() {
        lines.add("", format!("any 1 of these zones can fail: {}", tolerated_zones.join(", ")));
    }
    if !required_zones.is_empty() {
        lines.add("", format!("these zones must not fail: {}", required_zones.join(", ")));
    }
    lines.add("settings", full.cluster_settings.iter().map(|(key, value)| format!("{key} = {value}\n")).collect());
    lines.0
}

fn render_tls(tls: &TlsStatus) -> String {
    let mut lines = Lines(String::new());
    lines.add("TLS", format!("https://{}/api/v1", tls.addr));
    for certificate in &tls.status.certificates {
        let source = match certificate.source {
            CertificateSource::File => "a file",
            CertificateSource::Acme => "ACME",
            CertificateSource::ClusterCa => "the cluster's CA",
        };
        lines.add("", format!("from {source} until {}: {}", certificate.expires, certificate.names.join(" ")));
    }
    for problem in &tls.status.problems {
        lines.add("WARNING", problem.clone());
    }
    lines.0
}

fn render_backups(backups: &BackupStatus) -> String {
    let mut lines = Lines(String::new());
    lines.add("backups", format!("last successful: {}, {}", time(backups.last_success_ms), mb(backups.size_bytes)));
    lines.0
}

fn render_timers(report: &TimerReport) -> String {
    let mut lines = Lines(String::new());
    let group = |timers: &TimersMs| {
        let TimersMs { heartbeat_ms, election_min_ms, election_max_ms, .. } = timers;
        format!("heartbeat {heartbeat_ms} ms, election {election_min_ms} to {election_max_ms} ms")
    };
    let (profile, meta, shard) = (&report.profile, group(&report.meta), group(&report.shard));
    let confirmed = if report.confirmed { "confirmed by all voters" } else { "not confirmed as the cluster's" };
    lines.add("timers", format!("{profile}, {confirmed}\nmeta: {meta}\nshards: {shard}"));
    let round_trip = report.round_trip_ms.map_or_else(String::new, |ms| format!(", round trip {ms:.1} ms"));
    let timeout = report.request_timeout_ms / 1e3;
    lines
        .add("latency", format!("fsync {:.1} ms{round_trip}; requests time out after {timeout:.1} s", report.fsync_ms));
    for warning in &report.warnings {
        lines.add("WARNING", warning.clone());
    }
    lines.0
}

fn render_upgrade(progress: &UpgradeProgress) -> String {
    let mut lines = Lines(String::new());
    let members = progress.members.iter().map(|member| {
        let version = member.version.as_ref().map_or_else(String::new, |version| format!("whisp {version}, "));
        let level =
            member.highest_level.map_or_else(|| "no answer".to_owned(), |level| format!("supports level {level}"));
        format!("{} (id {}): {version}{level}\n", member.name, member.id)
    });
    lines.add("versions", members.collect());
    lines.add("level", format!("the cluster is at feature level {}", progress.level));
    lines.add("next step", progress.advice.clone());
    lines.0
}

/// The categories with at least 1 MB, the largest first.
fn describe_disk(usage: &DiskUsage) -> String {
    let mut categories = usage.categories();
    categories.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let shown = categories.iter().filter(|(_, bytes)| *bytes >= 1 << 20);
    shown.map(|(category, bytes)| format!("{category} {}", mib(*bytes))).collect::<Vec<_>>().join(", ")
}

fn render(status: &Status, disk_usage: Option<&DiskUsage>, memory_usage: Option<&MemoryUsage>) -> String {
    let mut lines = Lines(String::new());
    let dev = if status.dev { ", dev mode: public guest key enabled" } else { "" };
    let name = &status.node_name;
    lines.add("node", format!("{name} (id {}), whisp {}, process {}{dev}", status.node, status.version, status.pid));
    let drains = if status.containers.draining { ", draining: takes no new work" } else { "" };
    lines.add("up", format!("{}{drains}", duration(status.uptime_ms)));
    lines.add("API", format!("http://{}/api/v1", status.api_addr));
    let disk = &status.disk;
    lines.add("data", format!("{}, {} free", status.data_dir.display(), mib(disk.free_bytes)));
    if disk.is_short {
        lines.add("", format!("writes need more than {} plus the startup reserve", mib(disk.min_free_bytes)));
    }
    lines.add("disk use", disk_usage.map(describe_disk).unwrap_or_default());
    lines.add("cluster", status.cluster_id.clone());
    if let Some(bytes) = status.resident_bytes {
        lines.add("memory", format!("{} resident, excluding containers", mib(bytes)));
    }

    let kinds =
        if status.backend.kinds.is_empty() { "no kinds available".to_owned() } else { status.backend.kinds.join(" ") };
    lines.add("back end", format!("{}: {kinds}", status.backend.name));
    for warning in &status.backend.warnings {
        lines.add("WARNING", warning.clone());
    }

    let containers = &status.containers;
    let sum = |count: fn(&ActionReport) -> usize| -> usize { containers.actions.iter().map(count).sum() };
    lines.add(
        "containers",
        format!(
            "{} busy, {} idle, {} paused, {} starting, for {} actions; {} of {} used",
            sum(|action| action.busy),
            sum(|action| action.idle),
            sum(|action| action.paused),
            sum(|action| action.starting),
            containers.actions.len(),
            mib(containers.memory_used),
            mib(containers.memory_total),
        ),
    );
    lines.add("", memory_usage.map(|usage| usage.describe(Audience::Operator).join("\n")).unwrap_or_default());
    for cells in &containers.prewarmed {
        lines.add(
            "",
            format!("{} of {} prewarmed for {} with {} MB", cells.ready, cells.wanted, cells.kind, cells.memory_mb),
        );
    }
    lines.add("waiting", format!("{} calls or requests queued for a container", sum(|action| action.waiters)));

    let mut groups = String::new();
    for group in &status.groups {
        let leader = group.leader.map_or_else(|| "no leader".to_owned(), |leader| format!("leader {leader}"));
        let lag = group.last_log.saturating_sub(group.applied);
        let lag = if lag == 0 { String::new() } else { format!(", {lag} entries not yet applied") };
        let behind = group.lags.iter().filter(|(_, entries)| *entries > LAG_THRESHOLD);
        let behind: String = behind.map(|(node, entries)| format!(", node {node} lags by {entries} entries")).collect();
        let _ =
            writeln!(groups, "{}: {leader}, term {}, applied {}{lag}{behind}", group.group, group.term, group.applied);
    }
    lines.add("groups", groups);
    let sessions = status
        .sessions
        .iter()
        .map(|session| format!("{} (id {}), incarnation {}\n", session.node_name, session.node, session.incarnation));
    lines.add("sessions", sessions.collect());
    lines.0
}

/// Replication lag up to this many entries is normal and is not shown.
const LAG_THRESHOLD: u64 = 100;

/// Two-column output: a label, then text whose continuation lines are indented.
struct Lines(String);

impl Lines {
    fn add(&mut self, label: &str, text: String) {
        for (number, line) in text.lines().enumerate() {
            let label = if number == 0 { label } else { "" };
            // Writing to a String cannot fail.
            let _ = writeln!(self.0, "{label:<11} {line}");
        }
    }
}

fn mib(bytes: u64) -> String {
    format!("{} MB", bytes >> 20)
}

fn duration(ms: u64) -> String {
    let (days, hours, minutes, seconds) = (ms / 86_400_000, ms / 3_600_000 % 24, ms / 60_000 % 60, ms / 1000 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, _) => format!("{minutes} min {seconds} s"),
        (0, ..) => format!("{hours} h {minutes} min"),
        _ => format!("{days} days {hours} h"),
    }
}

#[cfg(test)]
mod tests {
    use whisp_admin_api::{BackendStatus, DiskStatus, GroupReport, PoolReport, PrewarmReport, SessionStatus};

    use super::*;

    fn group(name: &str, leader: Option<u64>, applied: u64, lags: Vec<(u64, u64)>) -> GroupReport {
        let (group, voters) = (name.to_owned(), vec![1, 2, 3]);
        GroupReport { group, leader, term: 2, last_log: 9, applied, voters, learners: vec![], lags }
    }

    #[test]
    fn a_person_can_read_it() {
        let status = Status {
            version: "0.1.0".to_owned(),
            node: 1,
            node_name: "here".to_owned(),
            pid: 7,
            uptime_ms: 3_723_000,
            data_dir: "whisp-data".into(),
            disk: DiskStatus { free_bytes: 100 << 20, min_free_bytes: 256 << 20, is_short: true },
            api_addr: "127.0.0.1:3233".to_owned(),
            dev: true,
            resident_bytes: Some(50 << 20),
            backend: BackendStatus {
                name: "process".to_owned(),
                kinds: vec!["nodejs:20".to_owned(), "python:3.11".to_owned()],
                warnings: vec!["no sandbox".to_owned()],
            },
            containers: PoolReport {
                memory_total: 2 << 30,
                memory_used: 512 << 20,
                memory_idle: 256 << 20,
                run_buffer: 0,
                draining: false,
                actions: vec![ActionReport {
                    namespace: "guest".to_owned(),
                    action: "guest/hello".to_owned(),
                    revision: 5,
                    kind: "nodejs:20".to_owned(),
                    memory_mb: 256,
                    idle: 1,
                    paused: 0,
                    busy: 2,
                    starting: 0,
                    waiters: 3,
                }],
                prewarmed: vec![PrewarmReport {
                    kind: "nodejs:20".to_owned(),
                    memory_mb: 256,
                    wanted: 1,
                    ready: 1,
                    creating: 0,
                }],
            },
            cluster_id: "c".to_owned(),
            groups: vec![group("meta", Some(1), 9, vec![(2, 9), (3, 1000)]), group("shard 0", None, 7, vec![])],
            sessions: vec![SessionStatus { node: 1, node_name: "here".to_owned(), incarnation: 4 }],
        };
        let expected = "\
node        here (id 1), whisp 0.1.0, process 7, dev mode: public guest key enabled
up          1 h 2 min
API         http://127.0.0.1:3233/api/v1
data        whisp-data, 100 MB free
            writes need more than 256 MB plus the startup reserve
disk use    blobs 9 MB, store 2 MB
cluster     c
memory      50 MB resident, excluding containers
back end    process: nodejs:20 python:3.11
WARNING     no sandbox
containers  2 busy, 1 idle, 0 paused, 0 starting, for 1 actions; 512 MB of 2048 MB used
            1 of 1 prewarmed for nodejs:20 with 256 MB
waiting     3 calls or requests queued for a container
groups      meta: leader 1, term 2, applied 9, node 3 lags by 1000 entries
            shard 0: no leader, term 2, applied 7, 2 entries not yet applied
sessions    here (id 1), incarnation 4
";
        let disk = DiskUsage { store_bytes: 2 << 20, blobs_bytes: 9 << 20, logs_bytes: 1, ..DiskUsage::default() };
        assert_eq!(render(&status, Some(&disk), None), expected);
    }

    #[test]
    fn durations_are_short() {
        for (ms, text) in [(999, "0 s"), (61_000, "1 min 1 s"), (3_600_000, "1 h 0 min"), (90_000_000, "1 days 1 h")] {
            assert_eq!(duration(ms), text);
        }
    }
}
