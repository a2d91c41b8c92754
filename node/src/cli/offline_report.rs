//! What `whisp cluster backup --offline` says about its backup.

use crate::backup::offline::{MissingCode, MissingShard, Report, SavedGroup};

/// What a backup of so many data directories may lack.
pub fn warning(directories: usize) -> String {
    let gap = match directories {
        1 => "this is one node's copy: it lacks writes that had not reached the node".to_owned(),
        _ => format!("this merges {directories} data directories: it lacks any write that had reached none of them"),
    };
    format!("{gap}, and work that other nodes ran may run again after a restore")
}

/// One line per group and per missing code blob or toolchain.
pub fn lines(report: &Report) -> Vec<String> {
    let saved = |SavedGroup { group, index, replayed_entries, outbox_records }: &SavedGroup| {
        let extras = [(replayed_entries, "unapplied entries"), (outbox_records, "waiting records")];
        let extras =
            extras.iter().filter(|(count, _)| **count > 0).map(|(count, what)| format!("; {what} included: {count}"));
        format!("{group}: saved up to log index {index}{}", extras.collect::<String>())
    };
    let shard = |MissingShard { shard, namespaces }: &MissingShard| match namespaces.is_empty() {
        true => format!("shard {shard}: MISSING; none of its namespaces has entities"),
        false => format!(
            "shard {shard}: MISSING, with the state, records, unfinished work and feed positions of: {}",
            namespaces.join(", ")
        ),
    };
    let code = |MissingCode { action, version }: &MissingCode| match version {
        None => format!("code of {action}: MISSING; after the restore, upload it again or delete the action"),
        Some(version) => format!(
            "code of {action} {version}: MISSING; after the restore, run `whisp action history {action} --delete {version}`"
        ),
    };
    let mut lines: Vec<String> = report.groups.iter().map(saved).collect();
    lines.extend(report.missing_shards.iter().map(shard).chain(report.missing_code.iter().map(code)));
    if report.missing_shards.is_empty() && report.missing_code.is_empty() {
        lines.push("no shard and no code is missing".to_owned());
    }
    let toolchain = |name: &String| format!("toolchain {name}: MISSING; a restored node downloads it from its channel");
    lines.extend(report.missing_toolchains.iter().map(toolchain));
    lines
}
