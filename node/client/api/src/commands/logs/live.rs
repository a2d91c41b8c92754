//! Prints the output of apps and of running activations, and leaves it out of the records that follow.

use std::collections::{BTreeMap, VecDeque};

use whisp_base::stable_hash::StableHasher;
use whisp_public_api::bodies::logs::{LiveLogPage, LogLine};

use super::{
    Activation,
    line::{self, Format, Selection, Source},
    print_record,
    search::Search,
    stack_trace,
    window::Range,
    written_lines,
};
use crate::{Client, Error, commands::activation::record::strip_prefix, output};

/// The most lines of apps that a host returns as a tail.
pub(super) const MAX_TAIL: u32 = 1000;
/// The most pages of apps' lines that are read for a past period. All are in memory before the first is printed.
const MAX_PAGES: usize = 100;
/// Activations whose printed lines are remembered until their record arrives, which it may never do.
const MAX_REMEMBERED: usize = 100_000;

/// Where the lines of apps begin. Those of running activations always begin with the first.
#[derive(Debug, Clone)]
pub(super) enum Start {
    Tail(u32),
    /// Like `Tail`, but it begins earlier than in the middle of a stack trace.
    WholeTail(u32),
    /// Milliseconds since the epoch.
    Since(u64),
    Cursor(String),
}

/// The first lines of an activation, which were printed while it ran.
#[derive(Debug, Default)]
struct Printed {
    count: usize,
    texts: StableHasher,
}

/// Follows the lines of the key's namespace that are not in records yet, or never will be.
#[derive(Debug)]
pub struct LiveLogs {
    selection: Selection,
    start: Start,
    /// Lines that were written at other times are left out.
    period: Range,
    format: Format,
    /// By activation ID.
    printed: BTreeMap<String, Printed>,
    /// The activation whose heading the last line is under.
    heading: Option<String>,
    /// Those of the previous page, which are not repeated.
    warnings: Vec<String>,
    hidden_process: Option<&'static str>,
    /// Lines that are fetched but not printed, because earlier records may follow.
    held: VecDeque<LogLine>,
    /// Whether the host has lines after those.
    has_more: bool,
    /// Lines so far.
    pub(super) count: usize,
}

impl LiveLogs {
    /// Prints what apps write from now on, as text.
    pub fn from_now() -> Self {
        Self::new(Selection::default(), Start::Since(crate::commands::activation::time::ago(0)), Format::Development)
    }

    /// Leaves out the lines and records of the apps' process `name`.
    #[must_use]
    pub fn without_process(self, name: &'static str) -> Self {
        Self { hidden_process: Some(name), ..self }
    }

    fn hides(&self, process: Option<&str>) -> bool {
        process.is_some() && process == self.hidden_process
    }

    pub(super) fn new(selection: Selection, start: Start, format: Format) -> Self {
        Self {
            selection,
            start,
            period: 0..=u64::MAX,
            format,
            printed: BTreeMap::new(),
            heading: None,
            warnings: Vec::new(),
            hidden_process: None,
            held: VecDeque::new(),
            has_more: false,
            count: 0,
        }
    }

    /// Prints the new lines.
    ///
    /// # Errors
    /// Those of requests and of stdout. The next call prints what this one did not get.
    pub fn poll(&mut self, client: &Client) -> Result<(), Error> {
        self.hold_page(client)?;
        self.print_until(client, u64::MAX)
    }

    /// Prints the held lines that were written until `unix_ms`, and fetches those that follow them.
    pub(super) fn print_until(&mut self, client: &Client, unix_ms: u64) -> Result<(), Error> {
        loop {
            while let Some(line) = self.held.pop_front_if(|line| line::unix_ms(line) <= unix_ms) {
                self.print_line(&line)?;
            }
            if !self.held.is_empty() || !self.has_more {
                return Ok(());
            }
            self.hold_page(client)?;
        }
    }

    /// Fetches the next lines without printing them.
    pub(super) fn hold_page(&mut self, client: &Client) -> Result<(), Error> {
        let route = self.selection.route("livelogs");
        let mut page: LiveLogPage = client.get_as(&match &self.start {
            Start::Tail(count) => route.query("tail", count),
            Start::WholeTail(count) => route.query("tail", count + stack_trace::MAX_LINES),
            Start::Since(unix_ms) => route.query("since", unix_ms),
            Start::Cursor(cursor) => route.query("cursor", cursor),
        })?;
        if let Start::WholeTail(count) = self.start {
            stack_trace::keep_tail(&mut page.lines, count as usize);
        }
        page.warnings.iter().filter(|warning| !self.warnings.contains(warning)).for_each(output::warning);
        (self.warnings, self.start, self.has_more) = (page.warnings, Start::Cursor(page.cursor), page.more);
        self.held.extend(page.lines);
        Ok(())
    }

    /// Fetches the newest `limit` lines that apps wrote in `period`, and what running activations wrote in it.
    pub(super) fn hold_period(&mut self, client: &Client, period: Range, limit: usize) -> Result<(), Error> {
        if self.selection.source != Some(Source::Activations) && limit > 0 {
            let extra: usize =
                if matches!(self.start, Start::WholeTail(_)) { stack_trace::MAX_LINES as usize } else { 0 };
            let selection = Selection { source: Some(Source::Apps), ..self.selection.clone() };
            let search = Search { selection, text: "", period: period.clone(), limit: limit + extra, cursor: None };
            let mut found = search.fetch(client, MAX_PAGES)?;
            found.warnings.iter().for_each(output::warning);
            if found.next.is_some() && found.lines.len() < limit {
                output::warning("the earlier lines of apps are left out; choose a shorter period");
            }
            found.lines.reverse();
            stack_trace::keep_tail(&mut found.lines, limit);
            self.held.extend(found.lines);
            self.warnings = found.warnings;
        }
        (self.start, self.period) = (Start::Tail(0), period);
        self.hold_page(client)
    }

    fn print_line(&mut self, line: &LogLine) -> Result<(), Error> {
        if self.hides(line.process.as_deref()) || !self.period.contains(&line::unix_ms(line)) {
            return Ok(());
        }
        self.count += 1;
        let previous = self.heading.take();
        let Some(id) = line.activation_id.as_ref().filter(|_| !line.is_note()) else {
            return line::print(line, self.format);
        };
        self.remember(id, &line.text);
        if !matches!(self.format, Format::Text | Format::Development) {
            return line::print(line, self.format);
        }
        if previous.as_ref() != Some(id) {
            output::line(&output::bold(&format!("{} {} {id} running", line::local_time(line), line.name)))?;
        }
        self.heading = Some(id.clone());
        super::print_indented(&line.text)
    }

    fn remember(&mut self, id: &str, text: &str) {
        if self.printed.len() == MAX_REMEMBERED && !self.printed.contains_key(id) {
            self.printed.pop_first();
        }
        let printed = self.printed.entry(id.to_owned()).or_default();
        printed.count += 1;
        printed.texts = printed.texts.str(text);
    }

    /// Prints `activation` without the lines that were printed while it ran. In JSON, the record is whole.
    ///
    /// # Errors
    /// If stdout cannot be written.
    pub fn print(&mut self, activation: &Activation) -> Result<(), Error> {
        let process = activation.task_process();
        if self.hides(process) {
            return Ok(());
        }
        self.heading = None;
        // The activation has ended since those lines were fetched.
        self.held.retain(|line| line.activation_id.as_ref() != Some(&activation.activation_id));
        // The record of a task repeats lines of its app's log.
        let lines = if process.is_some() { &[] } else { self.take_unprinted(activation) };
        print_record(activation, lines, self.format)
    }

    fn take_unprinted<'a>(&mut self, activation: &'a Activation) -> &'a [String] {
        let (lines, printed) =
            (written_lines(activation), self.printed.remove(&activation.activation_id).unwrap_or_default());
        let Some((first, rest)) = lines.split_at_checked(printed.count) else { return lines };
        // The record begins otherwise if the activation moved to another container, or was lost with its node.
        let texts = first.iter().fold(StableHasher::new(), |texts, line| texts.str(strip_prefix(line)));
        if texts.finish() == printed.texts.finish() { rest } else { lines }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_omits_only_the_lines_that_were_printed() {
        let mut activation = Activation::default();
        (activation.activation_id, activation.end) = ("a".to_owned(), 1);
        activation.logs = ["one", " two", "three"].map(|text| format!("2026-01-02T03:04:05Z stdout: {text}")).into();
        for (printed, left) in [(&[][..], 3), (&["one", " two"], 1), (&["one", "other"], 3), (&["one"; 4], 3)] {
            let mut live = LiveLogs::from_now();
            printed.iter().for_each(|text| live.remember("a", text));
            live.remember("b", "one");
            assert_eq!(live.take_unprinted(&activation), &activation.logs[3 - left..], "{printed:?}");
        }
    }
}
