//! The figures of one function, sequence or app.

use protocol::call_stats::CallType;
use whisp_plan::shell::quote;
use whisp_public_api::bodies::stats::{
    ActionFigures, BucketFigures, CallFigures, CallStats, Percentiles, VersionFigures,
};

use super::{
    document::{COLUMNS, cells, latency, period, share},
    overview::calls_and_errors,
};
use crate::{
    commands::{activation::time, table},
    output::{self, bold, clean},
};

pub fn paragraphs(stats: &CallStats, name: &str, period_flags: &str) -> Vec<String> {
    if stats.total.activations == 0 {
        return vec![format!("{} had no calls {}. For a longer period, use --since.", bold(name), period(stats))];
    }
    let mut paragraphs = vec![format!("{} {}", bold(name), period(stats)), summary(&stats.total)];
    if let Some(versions) = stats.versions.as_ref().filter(|versions| !versions.is_empty()) {
        let row =
            |it: &VersionFigures| [clean(&it.version).into_owned()].into_iter().chain(cells(&it.figures)).collect();
        let header = [&["VERSION"][..], &COLUMNS].concat();
        paragraphs.push(table::render(&header, versions.iter().map(row)));
    }
    paragraphs.extend(error_periods(stats));
    if stats.total.errors() > 0 {
        let command = format!("whisp activation list {} --errors {period_flags}", quote(name));
        paragraphs.push(output::advice(format_args!("To list the errors that have a record, run `{command}`.")));
    }
    paragraphs
}

/// What the callers of a name see, if its `total` is not just that. An app's includes its tasks, and a composition's has
/// only the runs of its conductor.
pub fn main_type(stats: &CallStats) -> Option<CallType> {
    let has = |wanted: &CallType| stats.entries().any(|entry| entry.r#type.as_deref() == Some(wanted.as_str()));
    let is_mixed = |main: &CallType| *main == CallType::Composition || stats.entries().count() > 1;
    [CallType::Composition, CallType::App].into_iter().find(has).filter(is_mixed)
}

/// A line for each type of calls that the figures of `main` leave out.
pub fn other_types(stats: &CallStats, main: CallType, name: &str, period_flags: &str) -> Option<String> {
    let line = |entry: &ActionFigures| {
        let call_type = clean(entry.r#type.as_deref().filter(|it| *it != main.as_str())?);
        let calls = calls_and_errors(entry.figures.activations, entry.figures.errors());
        let command = format!("whisp stats {} --type {call_type} {period_flags}", quote(name));
        Some(output::advice(format_args!("The type {call_type} is left out. For its {calls}, run `{command}`.")))
    };
    stats.entries().filter_map(line).reduce(|lines, line| format!("{lines}\n{line}"))
}

fn summary(total: &CallFigures) -> String {
    let outcomes = [
        ("success", total.activations.saturating_sub(total.failures)),
        ("application error", total.application_errors),
        ("developer error", total.developer_errors),
        ("internal error", total.internal_errors),
    ];
    let statuses = total.http_statuses.iter().map(|(class, calls)| (class.as_str(), *calls));
    let cpu = total.cpu.map(|it| format!("mean {:.1}ms, from {}", it.mean_ms, output::counted(it.samples, "sample")));
    let memory = total.memory.map(|it| {
        format!("peak {} MB, from {}", it.peak_bytes.div_ceil(1 << 20), output::counted(it.samples, "sample"))
    });
    let rows = [
        ("Calls", Some(total.activations.to_string())),
        ("Errors", Some(share(total.errors(), total.activations))),
        ("Outcomes", breakdown(outcomes)),
        ("HTTP", breakdown(statuses)),
        ("Duration", total.duration.map(percentiles)),
        ("Waiting", total.wait.map(percentiles)),
        ("Cold starts", Some(share(total.cold_starts, total.activations))),
        ("CPU time", cpu),
        ("Memory", memory),
    ];
    let lines = rows.into_iter().filter_map(|(label, value)| Some(format!("{label:<13}{}", value?)));
    lines.collect::<Vec<_>>().join("\n")
}

/// The classes that have calls, if any does.
fn breakdown<'a>(classes: impl IntoIterator<Item = (&'a str, u64)>) -> Option<String> {
    let used = classes.into_iter().filter(|(_, calls)| *calls > 0);
    let parts: Vec<String> = used.map(|(class, calls)| format!("{}: {calls}", clean(class))).collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

fn percentiles(Percentiles { p50, p95, p99, max }: Percentiles) -> String {
    let [p50, p95, p99, max] = [p50, p95, p99, max].map(latency);
    format!("p50 {p50}, p95 {p95}, p99 {p99}, max {max}")
}

/// A table with a row for each run of steps that all have errors.
fn error_periods(stats: &CallStats) -> Option<String> {
    let row = |run: &[BucketFigures]| {
        let start = run.first()?.start;
        let end = run.last()?.start.saturating_add(stats.step).min(stats.upto);
        let calls: u64 = run.iter().map(|bucket| bucket.figures.activations).sum();
        let errors = run.iter().map(|bucket| bucket.figures.errors()).sum();
        Some(vec![time::local(start), time::local(end), calls.to_string(), share(errors, calls)])
    };
    let rows: Vec<_> = stats.buckets.split(|bucket| bucket.figures.errors() == 0).filter_map(row).collect();
    (!rows.is_empty()).then(|| table::render(&["ERRORS FROM", "TO", "CALLS", "ERRORS"], rows.into_iter()))
}
