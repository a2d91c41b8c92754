//! Writes a map's results to stdout, a page at a time. The exit code is 0 only if all succeeded and were written.

use std::{thread, time::Duration};

use serde::Deserialize;
use serde_json::value::RawValue;

use super::{
    FAILED, UNFINISHED,
    api::Maps,
    failure::Failure,
    interrupt::Interrupt,
    reducer,
    status::{State, Status},
    unable,
};
use crate::{Connection, Error, output, progress::Progress};

/// The progress is updated this often while one slow input holds back the results behind it.
const LONG_POLL: Duration = Duration::from_secs(1);
/// Lets results gather after a short page. A request for each would take the CPU from the map.
const PAUSE: Duration = Duration::from_millis(100);
const SHORT_PAGE_BYTES: usize = 256 << 10;

/// Which results are written.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Selection {
    /// Wait for the remaining results of a running map, and for the action of --then
    #[arg(short, long)]
    follow: bool,
    /// Print only failed and skipped inputs, each with its index and status
    #[arg(long)]
    failed: bool,
    /// Leave out the first N inputs
    #[arg(long, value_name = "N", default_value_t = 0)]
    from: u64,
}

impl Selection {
    pub(super) const ALL: Self = Self { follow: true, failed: false, from: 0 };
}

/// What a line of the output holds.
#[derive(Clone, Copy)]
pub(super) enum Line {
    /// What the action returned.
    Result,
    /// The API's entry, which adds the index and the status.
    Entry,
}

impl Line {
    pub fn of(connection: &Connection) -> Self {
        if connection.json { Self::Entry } else { Self::Result }
    }
}

#[derive(Deserialize)]
struct Page {
    map: Status,
    results: Vec<Box<RawValue>>,
    next: Option<u64>,
}

#[derive(Deserialize)]
struct Entry<'a> {
    success: bool,
    status: &'a str,
    #[serde(borrow)]
    result: &'a RawValue,
}

/// Writes the selected results, and then reports the map's outcome on stderr.
pub(super) fn write(
    maps: &Maps,
    id: &str,
    selection: Selection,
    line: Line,
    interrupt: &Interrupt,
) -> Result<(), Error> {
    let resume = format!("`whisp map results {id} --follow` prints all results");
    interrupt.advise(&format!("the map is not affected; {resume}, and `whisp map cancel {id}` stops it"));
    let line = if selection.failed { Line::Entry } else { line };
    let mut writer = Writer { maps, id, selection, line, first_failure: None };
    match writer.write_pages() {
        Ok(status) => writer.report(&status),
        Err(Stop::Unwritten(error)) => Err(Error::Failed(format!("{error}; the map is not affected, and {resume}"))),
        Err(Stop::Unread(Error::Unreachable(cause))) => Err(Error::Unreachable(format!("{cause}; later, {resume}"))),
        Err(Stop::Unread(error)) => Err(unable("get the results of", id)(error)),
    }
}

/// Why the output is incomplete.
enum Stop {
    Unread(Error),
    Unwritten(Error),
}

struct Writer<'a> {
    maps: &'a Maps,
    id: &'a str,
    selection: Selection,
    line: Line,
    first_failure: Option<Failure>,
}

impl Writer<'_> {
    /// Returns the status that describes the output.
    fn write_pages(&mut self) -> Result<Status, Stop> {
        let first = self.maps.status(self.id).map_err(Stop::Unread)?;
        let progress = Progress::items(&first.progress(), first.total, true);
        let is_partial = !self.selection.follow && !first.state.has_ended();
        let mut from = self.selection.from;
        loop {
            let page = self.read(from, first.run).map_err(Stop::Unread)?;
            let text = self.render(&page).map_err(Stop::Unread)?;
            progress.set_position(page.map.finished());
            progress.set_label(&page.map.progress());
            progress.suspend(|| output::bytes(text.as_bytes())).map_err(Stop::Unwritten)?;

            let Some(next) = page.next else { return Ok(page.map) };
            if is_partial && (next == from || next >= first.finished()) {
                return Ok(first);
            }
            if self.selection.follow && page.has_caught_up() {
                thread::sleep(PAUSE);
            }
            from = next;
        }
    }

    fn read(&self, from: u64, run: u32) -> Result<Page, Error> {
        let wait = if self.selection.follow { LONG_POLL } else { Duration::ZERO };
        let page: Page = self.maps.results(self.id, from, self.selection.failed, wait)?.json()?;
        if page.map.run != run {
            return Err(Error::Failed("a rerun has outdated those that were written; get them again".to_owned()));
        }
        if from > page.map.total && page.map.state != State::Uploading {
            return Err(Error::Usage(format!("--from {from} exceeds the number of inputs, {}", page.map.total)));
        }
        Ok(page)
    }

    fn render(&mut self, page: &Page) -> Result<String, Error> {
        let mut text = String::new();
        for raw in &page.results {
            let entry: Entry<'_> = serde_json::from_str(raw.get())
                .map_err(|error| Error::Failed(format!("the host sent an invalid result: {error}")))?;
            if !entry.success && entry.status != "skipped" && self.first_failure.is_none() {
                self.first_failure = serde_json::from_str(raw.get()).ok();
            }
            let json = match self.line {
                Line::Result => entry.result.get(),
                Line::Entry => raw.get(),
            };
            text.push_str(&protocol::json::compact(json));
            text.push('\n');
        }
        let is_plain = text.is_ascii() && !text.contains('\u{7f}');
        Ok(if is_plain { text } else { output::escape_controls(&text) })
    }

    fn report(&self, status: &Status) -> Result<(), Error> {
        let (id, counts) = (self.id, status.counts());
        let outcome = match status.state {
            State::Uploading | State::Running => {
                output::warning(format_args!(
                    "the map is still {}: {counts}; add --follow to wait",
                    status.state.name()
                ));
                return Err(Error::Reported(UNFINISHED));
            }
            State::Succeeded => {
                let duration = status.duration().map(|duration| format!(" in {duration}")).unwrap_or_default();
                output::stderr_line(&format!("ok: {counts}{duration}"));
                Ok(())
            }
            State::Failed | State::Cancelled => {
                let verb = if status.state == State::Failed { "failed" } else { "was cancelled" };
                output::error(format_args!("the map {verb}: {counts}"));
                status.error().into_iter().for_each(note);
                for line in self.first_failure.iter().flat_map(Failure::lines) {
                    output::stderr_line(&format!("  {line}"));
                }
                if status.failed > 0 && !self.selection.failed {
                    note(format!("all failures: `whisp map results {id} --failed`"));
                }
                if status.succeeded < status.total {
                    note(format!("to run the rest, once any cause is corrected: `whisp map rerun {id}`"));
                }
                Err(Error::Reported(FAILED))
            }
        };
        match (status.reducer(), status.reducer_activation()) {
            (Some(name), Some(activation)) if self.selection.follow => reducer::follow(self.maps, &name, &activation)?,
            (Some(name), Some(activation)) => {
                note(format!("invoked {name}; see `whisp activation result {activation}`"))
            }
            (Some(name), None) => note(format!("{name} was not invoked")),
            (None, _) => {}
        }
        outcome
    }
}

impl Page {
    /// Whether the next request would wait for the map.
    fn has_caught_up(&self) -> bool {
        let bytes: usize = self.results.iter().map(|entry| entry.get().len()).sum();
        bytes < SHORT_PAGE_BYTES && !self.map.state.has_ended()
    }
}

fn note(text: String) {
    output::stderr_line(&format!("  {}", output::advice(text)));
}
