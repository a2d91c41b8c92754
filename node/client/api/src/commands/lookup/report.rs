//! Prints the story of an ID for a person.

use protocol::{call_stats::APP_REQUEST, called_by, request_id, retry::annotation::DEAD_LETTER, rule_log};
use serde_json::Value;
use whisp_public_api::bodies::{
    logs::LogSearchPage,
    lookup::{JobState, LookupKind},
};

use super::{calls, job::Job, progress};
use crate::{
    Client, DEFAULT_NAMESPACE, Error, Route,
    commands::{
        activation::{
            exception, fire,
            record::{Activation, strip_prefix},
            time,
        },
        table,
    },
    output::{self, advice, bold, clean},
};

/// An app's lines are read from its pipes a moment after it wrote them, and clocks differ.
const LINES_BEFORE_MS: u64 = 50;
const LINES_AFTER_MS: u64 = 250;
const MAX_APP_LINES: usize = 200;
/// `activation get` shows the rest of a longer line.
const MAX_LINE_CHARS: usize = 4000;

pub(super) fn print(client: &Client, job: &Job) -> Result<(), Error> {
    match job.kind {
        LookupKind::Map => {
            return output::line(&advice(format!("This is a map; see `whisp map status {}`.", clean(&job.id))));
        }
        LookupKind::Item => {
            let see = format!("see `whisp map status {}`", clean(&job.id));
            return output::line(&advice(format!(
                "This is an item of a map. Only some that fail have records; {see}."
            )));
        }
        LookupKind::Activation | LookupKind::Fire | LookupKind::Request => {}
    }
    output::line(&format!("{} {}", bold(&job.name), clean(&progress::describe(job))))?;
    print_facts(client, job)?;
    if job.attempts.len() > 1 || job.outcome().is_none() && !job.attempts.is_empty() {
        print_activations("ATTEMPT", job.attempts.iter().map(|it| (table::cell(&it.attempt()), it)))?;
    }
    if let Some(made) = &job.calls {
        calls::print(made, job.attempts.last().map_or(&job.id, |last| &last.activation_id))?;
    }
    if let Some(last) = job.attempts.last() {
        match Activation::fetch(client, &last.activation_id) {
            Ok(record) => print_record(client, job, &record)?,
            // Only the result was kept, for the repeats of an idempotency key.
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.context(format!("Unable to get activation '{}'", last.activation_id))),
        }
    }
    if job.state() == Some(JobState::Running) {
        output::line("")?;
        output::line(&advice(format!("To see its output so far, run `whisp logs {}`.", clean(&job.name))))?;
    }
    if !job.others.is_empty() {
        output::line(&clean_paragraph("Other activations with this request ID:", &job.others))?;
    }
    Ok(())
}

fn print_facts(client: &Client, job: &Job) -> Result<(), Error> {
    let mut facts: Vec<(&str, String)> = vec![("ID", job.id.clone())];
    if let Some(last) = job.outcome() {
        let text = |name: &str| last.annotation(name).and_then(Value::as_str).map(str::to_owned);
        let duration = |name: &str| last.annotation(name).and_then(Value::as_u64).map(time::duration);
        let request = last.annotation(APP_REQUEST).or_else(|| last.annotation(request_id::WEB_REQUEST));
        let request_line =
            |request: &Value| Some(format!("{} {}", request["method"].as_str()?, request["path"].as_str()?));
        let known = [
            ("Request", request.and_then(request_line)),
            ("Request ID", text(request_id::ANNOTATION)),
            ("HTTP status", last.http_status().map(|status| status.to_string())),
            ("Started", Some(time::with_zone(last.start))),
            // The `duration` of a sequence leaves out the waits of its steps.
            (
                "Duration",
                (last.end > 0).then(|| time::duration(last.duration.max(last.end.saturating_sub(last.start)))),
            ),
            ("Waited", duration("waitTime").filter(|_| last.kind() != Some("sequence"))),
            ("Cold start", duration("initTime")),
            ("Node", text("node")),
            ("Version", Some(last.version.clone())),
            ("Part of", Some(last.cause.clone()).filter(|cause| !cause.is_empty())),
            ("Called by", text(called_by::ANNOTATION)),
            ("Dead letter", text(DEAD_LETTER).map(|id| describe_dead_letter(client, id))),
        ];
        facts.extend(known.into_iter().filter_map(|(label, value)| Some((label, value?))));
    }
    facts.iter().try_for_each(|(label, value)| output::line(&format!("  {label:13}{}", clean(value))))
}

/// A redrive starts a job with another ID, and the record of the failed one does not change.
fn describe_dead_letter(client: &Client, id: String) -> String {
    match client.get(&Route::new(["namespaces", DEFAULT_NAMESPACE, "dead-letters", &id])) {
        Err(error) if error.is_not_found() => format!("{id}, which has since been purged or redriven as a new job"),
        _ => id,
    }
}

/// Prints what only the whole record of the last attempt has.
fn print_record(client: &Client, job: &Job, record: &Activation) -> Result<(), Error> {
    if job.kind == LookupKind::Fire {
        return print_rules(client, record);
    }
    if !record.steps().is_empty() {
        return print_steps(client, record);
    }
    let mut lines: Vec<String> = record.logs.iter().map(|line| strip_prefix(line).to_owned()).collect();
    let mut heading: &str = if job.outcome().is_some() { "Log:" } else { "Log of the last attempt:" };
    if record.annotation(APP_REQUEST).is_some() {
        (heading, lines) =
            ("Output of the app on that node meanwhile, also for other requests:", app_lines(client, record)?);
    }
    print_output(heading, &lines, record)
}

fn print_output(heading: &str, lines: &[String], record: &Activation) -> Result<(), Error> {
    if !lines.is_empty() {
        output::line(&clean_paragraph(heading, lines))?;
    }
    // Whisp's launcher logs the trace of an exception itself.
    let trace: Vec<String> =
        exception::lines(record).into_iter().chain(record.error_cause().map(str::to_owned)).collect();
    let mut unseen: Vec<String> = Vec::new();
    for line in trace.iter().flat_map(|text| text.lines()) {
        if !lines.iter().chain(&unseen).any(|seen| seen.contains(line.trim())) {
            unseen.push(line.to_owned());
        }
    }
    if !unseen.is_empty() {
        output::line(&clean_paragraph("Error:", &unseen))?;
    }
    // The body of a response may be a page, so only that of an error is shown.
    let is_of_interest = record.annotation(APP_REQUEST).is_none() && record.http_status().is_none_or(|it| it >= 400);
    if record.response.success && record.response.result.is_some() && is_of_interest {
        let result: Vec<String> = output::pretty(record.result_json()).lines().map(str::to_owned).collect();
        output::line(&clean_paragraph("Result:", &result))?;
    }
    Ok(())
}

/// Lists every attempt of every step, and then the output of the last one.
fn print_steps(client: &Client, sequence: &Activation) -> Result<(), Error> {
    let steps: Vec<(&String, Option<Job>)> =
        sequence.steps().iter().map(|id| Ok((id, find_if_kept(client, id)?))).collect::<Result<_, Error>>()?;
    let attempts = steps.iter().zip(1_usize..).flat_map(|((_, step), place)| {
        step.iter().flat_map(|step| &step.attempts).map(move |attempt| (place.to_string(), attempt))
    });
    print_activations("STEP", attempts)?;
    let missing = steps.iter().filter(|(_, step)| step.is_none()).count();
    if missing > 0 {
        output::line(&format!("{missing} of {} steps have no record.", steps.len()))?;
    }
    let failed = steps.last().filter(|(_, step)| step.is_some() && !sequence.response.success);
    let last: Option<Activation> = failed.map(|(id, _)| Activation::fetch(client, id)).transpose()?;
    if let Some(nested) = last.as_ref().filter(|step| !step.steps().is_empty()) {
        return print_steps(client, nested);
    }
    let own_log = last.iter().flat_map(|step| &step.logs);
    let lines: Vec<String> = own_log.map(|line| strip_prefix(line).to_owned()).collect();
    print_output("Log of the last step:", &lines, sequence)
}

fn print_rules(client: &Client, fire: &Activation) -> Result<(), Error> {
    let mut lines: Vec<String> = fire::refusals(fire);
    for id in rule_log::read(&fire.logs).filter_map(|line| line.activation_id) {
        lines.push(match find_if_kept(client, &id.to_string())? {
            Some(job) => format!("{id} {} {}", job.name, progress::describe(&job)),
            None => format!("{id} has no record."),
        });
    }
    if lines.is_empty() { Ok(()) } else { output::line(&clean_paragraph("Rules:", &lines)) }
}

fn find_if_kept(client: &Client, id: &str) -> Result<Option<Job>, Error> {
    match Job::find(client, id) {
        Ok(job) => Ok(Some(job)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.context(format!("Unable to look up '{id}'"))),
    }
}

/// `label` is the heading of the first column.
fn print_activations<'a>(label: &str, rows: impl Iterator<Item = (String, &'a Activation)>) -> Result<(), Error> {
    let row = |(place, it): (String, &Activation)| {
        let texts: [&str; 3] = [it.path(), &it.activation_id, it.short_status()];
        let [name, id, status] = texts.map(|text| clean(text).into_owned());
        let waited: Option<String> = it.annotation("waitTime").and_then(Value::as_u64).map(time::duration);
        vec![place, name, id, time::with_zone(it.start), status, table::cell(&waited), time::duration(it.duration)]
    };
    output::line("")?;
    table::print_table(&[label, "NAME", "ID", "STARTED", "STATUS", "WAITED", "DURATION"], rows.map(row))
}

/// What the servers of the request's version wrote on its node while it ran.
fn app_lines(client: &Client, request: &Activation) -> Result<Vec<String>, Error> {
    let route = Route::new(["namespaces", DEFAULT_NAMESPACE, "logsearch"])
        .query("name", request.path())
        .query("source", "apps")
        .query("process", "web")
        .query("since", request.start.saturating_sub(LINES_BEFORE_MS))
        .query("upto", request.end + LINES_AFTER_MS)
        .query("limit", MAX_APP_LINES);
    let page: LogSearchPage =
        client.get_as(&route).map_err(|error| error.context("Unable to read the app's output"))?;
    page.warnings.iter().for_each(output::warning);
    if page.next.is_some() {
        output::warning("the app wrote more in that time than is shown; see `whisp app logs`");
    }
    let node: Option<&str> = request.annotation("node").and_then(Value::as_str);
    let lines = page.lines.into_iter().rev().filter(|line| node.is_none() || line.node.as_deref() == node);
    Ok(lines
        .filter(|line| line.version.as_ref().is_none_or(|it| *it == request.version))
        .map(|line| line.text)
        .collect())
}

/// The indentation keeps a user's line from passing for a heading.
fn clean_paragraph(heading: &str, lines: &[String]) -> String {
    let indent = |line: &String| format!("\n  {}", output::stdout_log_text(&shortened(line)).replace('\n', "\n  "));
    let indented = lines.iter().map(indent);
    format!("\n{}{}", bold(heading), indented.collect::<String>())
}

fn shortened(line: &str) -> String {
    match line.char_indices().nth(MAX_LINE_CHARS) {
        Some((end, _)) => format!("{}… ({} more bytes)", &line[..end], line.len() - end),
        None => line.to_owned(),
    }
}
