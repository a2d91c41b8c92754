//! The table of a namespace's functions, sequences and apps.

use std::cmp::Reverse;

use protocol::call_stats::OTHER;
use whisp_plan::shell::quote;
use whisp_public_api::bodies::stats::CallFigures;
use whisp_public_api::bodies::stats::{ActionFigures, CallStats};

use super::document::{COLUMNS, cells, period};
use crate::{commands::table, output};

/// Lists every entry with errors, and `limit` others.
pub fn paragraphs(stats: &CallStats, limit: usize, period_flags: &str) -> Vec<String> {
    let mut entries: Vec<&ActionFigures> = stats.entries().collect();
    if entries.is_empty() {
        return vec![format!("No calls {}. For a longer period, use --since.", period(stats))];
    }
    entries.sort_by_key(|entry| (Reverse((entry.figures.errors(), entry.figures.activations)), &entry.name));
    let failing = entries.partition_point(|entry| entry.figures.errors() > 0);
    let shown = if limit == 0 { entries.len() } else { failing.saturating_add(limit).min(entries.len()) };

    let header = [&["NAME", "TYPE"][..], &COLUMNS].concat();
    let mut paragraphs = vec![
        format!("{} {}", calls_and_errors(stats.total.activations, stats.total.errors()), period(stats)),
        table::render(&header, entries[..shown].iter().copied().map(row)),
    ];
    let mut notes = Vec::new();
    if shown < entries.len() {
        notes.push(format!("{} more had no errors; --limit 0 lists all.", entries.len() - shown));
    }
    notes.extend(unlisted(stats));
    match stats.sequences.as_deref() {
        None => notes.push("This host shows a sequence only if you name it.".to_owned()),
        Some([]) => {}
        Some(_) => notes.push("The total counts the steps of a sequence, and not the sequence itself.".to_owned()),
    }
    if let Some(worst) = entries[..failing].iter().find(|entry| entry.name != OTHER) {
        let name = quote(&worst.name);
        let is_ambiguous = entries.iter().filter(|entry| entry.name == worst.name).count() > 1;
        let call_type = worst.r#type.as_ref().filter(|_| is_ambiguous).map(|it| format!(" --type {it}"));
        let flags = format!("{} {period_flags}", call_type.unwrap_or_default());
        notes.push(output::advice(format_args!("For details, run `whisp stats {name}{flags}`.")));
    }
    paragraphs.extend((!notes.is_empty()).then(|| notes.join("\n")));
    paragraphs
}

fn row(entry: &ActionFigures) -> Vec<String> {
    let labels = [entry.name.as_str(), entry.r#type.as_deref().unwrap_or("-")];
    labels.into_iter().map(|text| output::clean(text).into_owned()).chain(cells(&entry.figures)).collect()
}

/// What is in the total, but in none of the host's entries.
fn unlisted(stats: &CallStats) -> Option<String> {
    let rest = |figure: fn(&CallFigures) -> u64| {
        stats.actions.iter().fold(figure(&stats.total), |rest, entry| rest.saturating_sub(figure(&entry.figures)))
    };
    let calls = rest(|figures| figures.activations);
    let others = calls_and_errors(calls, rest(CallFigures::errors));
    (calls > 0).then(|| format!("The host lists only the {} busiest. The others had {others}.", stats.actions.len()))
}

pub fn calls_and_errors(calls: u64, errors: u64) -> String {
    format!("{} and {}", output::counted(calls, "call"), output::counted(errors, "error"))
}
