//! `GET …/logsearch`: finds text in the output of apps and in the logs of records, the newest first.
//!
//! The nodes search their apps' lines first. The records are then read one by one and merged with them, a record's lines
//! taking the place of its start. The page ends where either scan reaches its bound.

use std::{
    borrow::Cow,
    collections::VecDeque,
    fmt,
    str::FromStr,
    time::{Duration, Instant},
};

use actix_web::HttpResponse;
use jiff::Timestamp;
use protocol::{Activation, EntityName, rule_log, task::Task};
use whisp_public_api::bodies::logs::LogSearchPage;
use whisp_records::{
    activations::scan::{Cursor, Scan},
    logs::{Gathered, Line, NANOS_PER_MS, PAGE_BYTES, contains},
};

use super::{DEFAULT_LINES, answer, line_count, process_filter, shown_line, sources};
use crate::api::{
    openwhisk::activations::activation_query,
    request::{error::ApiError, extract::Call},
};

const MAX_TEXT: usize = 256;
/// One request stops reading records at the first of these bounds.
const MAX_RECORDS: usize = 1000;
const MAX_RECORD_BYTES: usize = 16 << 20;
const MAX_DURATION: Duration = Duration::from_secs(3);
const PAGE_RECORDS: usize = 200;

/// Where a search continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Position {
    /// The newest stamp of apps' lines that is left; 0 if none is.
    apps: u64,
    /// The last record that was read, and how many of its first lines are left.
    record: Option<(Cursor, usize)>,
}

/// A page while it is filled.
struct Page {
    text: String,
    limit: usize,
    /// Whether the lines of apps are searched. The record of a task repeats them.
    has_apps: bool,
    lines: Vec<(String, Line)>,
    bytes: usize,
    /// The matches of apps that are not in `lines` yet, the newest first.
    of_apps: VecDeque<(String, Line)>,
    /// The newest stamp that the nodes did not search; 0 if they searched all.
    apps_unread: u64,
    record: Option<(Cursor, usize)>,
}

/// `?q=&name=&source=&process=&task=&since=&upto=&limit=&cursor=`: 200 · 400 · 403 not the caller's · 503.
pub(in crate::api) async fn get(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let (query, which) = (&call.query, activation_query(&call.query)?);
    let processes = process_filter(query)?;
    let (apps, records) = sources(query, &processes)?;
    let text = query.get("q").unwrap_or_default();
    if text.chars().count() > MAX_TEXT {
        return Err(ApiError::query("q", format!("it must be the text to find, of 1 to {MAX_TEXT} characters")));
    }
    let text = text.to_lowercase();
    let limit = line_count(query, "limit", 1)?.unwrap_or(DEFAULT_LINES);
    let from = query.parsed("cursor", "the `next` of an earlier response")?;
    let from = from.unwrap_or(Position { apps: u64::MAX, record: None });

    let upto = which.upto_ms.map_or(u64::MAX, |ms| stamp_of(ms.saturating_add(1)) - 1).min(from.apps);
    let stamps = stamp_of(which.since_ms.unwrap_or(0))..=upto;
    let (mut gathered, unread) = if apps && upto > 0 {
        call.state.invoker.search_app_logs(&namespace, which.name.as_deref(), &processes, &text, stamps, limit).await
    } else {
        (Gathered::default(), None)
    };
    let (of_apps, apps_unread) = (std::mem::take(&mut gathered.lines).into(), unread.unwrap_or(0));
    let mut page =
        Page { text, limit, has_apps: apps, lines: Vec::new(), bytes: 0, of_apps, apps_unread, record: from.record };
    let mut stopped_at = None;
    if records {
        let scan = Scan::new(namespace.clone(), which, from.record.map(|(cursor, _)| cursor));
        stopped_at = search_records(call, &namespace, scan, &mut page).await?;
    }
    if stopped_at.is_none() {
        page.add_app_lines_after(0);
    }
    let next = Position { apps: page.apps_left(), record: page.record };
    let searched_since = stopped_at.max((next.apps > 0).then_some(next.apps / NANOS_PER_MS));
    let lines = page.lines.into_iter().map(shown_line).collect();
    let next = searched_since.map(|_| next.to_string());
    let (missing_nodes, warnings) = (gathered.missing_nodes, gathered.warnings);
    answer(call, &LogSearchPage { lines, missing_nodes, warnings, next, searched_since }).await
}

/// Fills `page`. Returns the start of the first record that is left, if any is.
async fn search_records(
    call: &Call,
    namespace: &EntityName,
    mut scan: Scan,
    page: &mut Page,
) -> Result<Option<u64>, ApiError> {
    let (records, shard, began) =
        (&call.state.activations, Some(call.state.groups.shard_of(namespace)), Instant::now());
    let (mut count, mut bytes) = (0, 0);
    // Each with the number of its lines to search.
    let mut pending: VecDeque<_> = page.record.into_iter().collect();
    loop {
        while pending.is_empty() && !scan.is_finished() {
            let summaries = call.limit_read(shard, scan.next_page(records, PAGE_RECORDS)).await?;
            let is_searched =
                |record: &Activation| has_output(record) && !(page.has_apps && Task::of(record).is_some());
            pending.extend(summaries.iter().map(|it| (Cursor::of(it), if is_searched(it) { usize::MAX } else { 0 })));
        }
        let Some((cursor, left)) = pending.pop_front() else { return Ok(None) };
        let is_resumed = page.record.is_some_and(|(last, _)| last == cursor);
        if is_resumed && left == 0 {
            continue;
        }
        let start = stamp_of(cursor.start_ms());
        page.add_app_lines_after(start);
        let is_spent =
            count == MAX_RECORDS || bytes >= MAX_RECORD_BYTES || count > 0 && began.elapsed() >= MAX_DURATION;
        if is_spent || page.is_full() || page.apps_left() > start {
            return Ok(Some(cursor.start_ms()));
        }
        count += 1;
        page.record = Some((cursor, 0));
        let search = async {
            // A record may have expired since it was listed.
            let record = if left > 0 { records.get(namespace, cursor.id()).await? } else { None };
            Ok::<_, ApiError>(record.map_or(0, |record| page.add_record(&record, left)))
        };
        bytes += call.limit_read(shard, search).await?;
        if page.record.is_some_and(|(_, left)| left > 0) {
            return Ok(Some(cursor.start_ms()));
        }
    }
}

/// The logs of triggers and sequences only name other activations, unless a rule has dropped an event.
fn has_output(record: &Activation) -> bool {
    let kind = record.annotations.get("kind").and_then(|kind| kind.read::<String>().ok());
    kind.is_some_and(|kind| kind != "sequence") || rule_log::refusal_count(record) > 0
}

/// The lines of a record that [`has_output`].
fn output(record: &Activation) -> Cow<'_, [String]> {
    if rule_log::refusal_count(record) == 0 {
        return Cow::Borrowed(&record.logs);
    }
    let time = Timestamp::from_millisecond(record.start_ms as i64).unwrap_or_default();
    let reasons = rule_log::refusals(&record.logs).map(|line| line.explain(record.name.as_str()));
    reasons.map(|reason| format!("{time:.9} stderr: {reason}")).collect()
}

fn stamp_of(unix_ms: u64) -> u64 {
    unix_ms.saturating_mul(NANOS_PER_MS)
}

impl Page {
    fn is_full(&self) -> bool {
        self.lines.len() == self.limit || self.bytes >= PAGE_BYTES
    }

    fn add(&mut self, node: String, line: Line) {
        self.bytes += line.size();
        self.lines.push((node, line));
    }

    /// The newest stamp of apps' lines that the page does not cover; 0 if it covers all.
    fn apps_left(&self) -> u64 {
        self.of_apps.front().and_then(|(_, line)| line.stamp()).unwrap_or(self.apps_unread)
    }

    fn add_app_lines_after(&mut self, stamp: u64) {
        while !self.is_full()
            && self.apps_left() > stamp
            && let Some((node, line)) = self.of_apps.pop_front()
        {
            self.add(node, line);
        }
    }

    /// Searches the first `count` lines of `record`, from the last one. Returns the bytes that were read for it.
    fn add_record(&mut self, record: &Activation, count: usize) -> usize {
        let output = output(record);
        let mut left = count.min(output.len());
        while left > 0 && !self.is_full() {
            left -= 1;
            let line = Line::of_activation(&output[left], &record.filter_name, record.activation_id);
            if contains(&line.text, &self.text) {
                self.add(String::new(), line);
            }
        }
        self.record = Some((Cursor::of(record), left));
        let result = record.response.result.as_ref().map_or(0, |result| result.as_str().len());
        result + record.logs.iter().map(String::len).sum::<usize>()
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.apps)?;
        self.record.iter().try_for_each(|(cursor, left)| write!(f, ".{cursor}.{left}"))
    }
}

impl FromStr for Position {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (apps, record) = match text.split('.').collect::<Vec<_>>()[..] {
            [apps] => (apps, None),
            [apps, cursor, left] => (apps, Some((cursor.parse()?, left.parse().map_err(drop)?))),
            _ => return Err(()),
        };
        Ok(Self { apps: apps.parse().map_err(drop)?, record })
    }
}
