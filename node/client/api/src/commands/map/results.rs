//! Writes a map's results to stdout, a page at a time. The exit code is 0 only if all succeeded and were written.

use std::{thread, time::Duration};

use protocol::map::MapState;
use serde_json::value::RawValue;
use whisp_base::backoff::Backoff;
use whisp_public_api::bodies::maps::{MapResult, MapResults};

use super::{
    FAILED, UNFINISHED,
    api::{IndexRange, Maps},
    failure::Failure,
    interrupt::Interrupt,
    reducer,
    stall::StallWatch,
    status::Status,
    unable,
};
use crate::commands::table::cell;
use crate::{Connection, Error, Reply, output, progress::Progress};

/// The progress is updated this often while one slow input holds back the results behind it.
const LONG_POLL: Duration = Duration::from_secs(1);
/// Lets results gather after a short page. A request for each would take the CPU from the map.
const PAUSE: Duration = Duration::from_millis(100);
const SHORT_PAGE_BYTES: usize = 256 << 10;
/// The pauses between looks at the unfinished inputs, while none of them ends.
const POLL: Backoff = Backoff::new(PAUSE, LONG_POLL);
const ALL_INPUTS: IndexRange = [0, u32::MAX];

/// Which results are written.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Selection {
    /// Wait for the remaining results of a running map, and for the action of --then
    #[arg(short, long)]
    follow: bool,
    /// Print only failed and skipped inputs, each with its index, status and input
    #[arg(long)]
    failed: bool,
    /// Print each result as soon as it exists, with its index and status
    #[arg(long)]
    unordered: bool,
    /// Leave out the first N inputs
    #[arg(long, value_name = "N", default_value_t = 0)]
    from: u64,
}

impl Selection {
    pub(super) const fn all(unordered: bool) -> Self {
        Self { follow: true, failed: false, unordered, from: 0 }
    }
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

type Page = MapResults<Status, Box<RawValue>>;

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
    let line = if selection.failed || selection.unordered { Line::Entry } else { line };
    let written = Writer::new(maps, id, selection, line).map_err(Stop::Unread).and_then(Writer::write_pages);
    match written {
        Ok((status, first_failure)) => report(maps, &status, selection, first_failure.as_ref()),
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
    /// The status before the first page.
    first: Status,
    progress: Progress,
    stall: StallWatch,
    first_failure: Option<Failure>,
}

impl<'a> Writer<'a> {
    fn new(maps: &'a Maps, id: &'a str, selection: Selection, line: Line) -> Result<Self, Error> {
        let first = maps.status(id)?;
        let (progress, stall) = (Progress::items(&first.progress(), first.total.into(), true), StallWatch::new(&first));
        Ok(Self { maps, id, selection, line, first, progress, stall, first_failure: None })
    }

    /// Returns the status that describes the output, and its first failure.
    fn write_pages(mut self) -> Result<(Status, Option<Failure>), Stop> {
        let last = match self.max_ranges().map_err(Stop::Unread)? {
            Some(max_ranges) => self.write_as_they_come(max_ranges)?,
            None => self.write_in_order()?,
        };
        Ok((last.unwrap_or(self.first), self.first_failure))
    }

    /// Set if results are read past unfinished inputs. A list of the failures so far is in order anyway.
    fn max_ranges(&self) -> Result<Option<usize>, Error> {
        let Selection { follow, failed, unordered, .. } = self.selection;
        let reads_ahead = (unordered || failed && !follow) && !self.first.state.has_ended();
        Ok(if reads_ahead { Some(self.maps.limits()?.max_ranges) } else { None })
    }

    /// Returns the final status, or `None` if the output lacks inputs that were unfinished.
    fn write_in_order(&mut self) -> Result<Option<Status>, Stop> {
        let is_partial = !self.selection.follow && !self.first.state.has_ended();
        let wait = if self.selection.follow { LONG_POLL } else { Duration::ZERO };
        let mut from = self.selection.from;
        loop {
            let page = self.write_page(self.maps.results(self.id, from, self.selection.failed, wait))?;
            let Some(next) = page.next.map(u64::from) else { return Ok(Some(page.map)) };
            if is_partial && (next == from || next >= self.first.finished()) {
                return Ok(None);
            }
            if self.selection.follow && has_caught_up(&page) {
                thread::sleep(PAUSE);
            }
            from = next;
        }
    }

    /// Like [`Self::write_in_order`]. Each round asks for the inputs that the previous one found unfinished.
    fn write_as_they_come(&mut self, max_ranges: usize) -> Result<Option<Status>, Stop> {
        let (mut wanted, mut poll) = (vec![ALL_INPUTS], POLL);
        loop {
            let (mut unfinished, mut last) = (Vec::new(), None);
            for ranges in wanted.chunks(max_ranges.max(1)) {
                let mut next = Some(self.selection.from);
                while let Some(from) = next {
                    let page = self.write_page(self.maps.results_in(self.id, from, self.selection.failed, ranges))?;
                    if !page.results.is_empty() {
                        poll = POLL;
                    }
                    unfinished.extend(page.unfinished.unwrap_or_default());
                    (next, last) = (page.next.map(u64::from), Some(page.map));
                }
            }
            let ended = last.filter(|last| unfinished.is_empty() && last.state.has_ended());
            if ended.is_some() || !self.selection.follow {
                return Ok(ended);
            }
            // With --from, only earlier inputs may be left. An empty range still yields the status.
            wanted = if unfinished.is_empty() { vec![[u32::MAX - 1; 2]] } else { unfinished };
            thread::sleep(poll.next_delay());
        }
    }

    fn write_page(&mut self, reply: Result<Reply, Error>) -> Result<Page, Stop> {
        let page = reply.and_then(|reply| self.check(reply.json()?)).map_err(Stop::Unread)?;
        let text = self.render(&page).map_err(Stop::Unread)?;
        self.progress.set_position(page.map.finished());
        self.progress.set_label(&page.map.progress());
        self.progress.suspend(|| output::bytes(text.as_bytes())).map_err(Stop::Unwritten)?;
        if let Some(reason) = self.stall.observe(self.maps, &page.map) {
            self.progress.suspend(|| output::stderr_line(&format!("waiting: {reason}")));
        }
        Ok(page)
    }

    fn check(&self, page: Page) -> Result<Page, Error> {
        let from = self.selection.from;
        if page.map.run != self.first.run {
            return Err(Error::Failed("a rerun has outdated those that were written; get them again".to_owned()));
        }
        if from > page.map.total.into() && page.map.state != MapState::Uploading {
            return Err(Error::Usage(format!("--from {from} exceeds the number of inputs, {}", page.map.total)));
        }
        Ok(page)
    }

    fn render(&mut self, page: &Page) -> Result<String, Error> {
        let mut text = String::new();
        for raw in &page.results {
            let entry: MapResult<&RawValue> = serde_json::from_str(raw.get())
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
}

/// Reports the map's outcome on stderr.
fn report(maps: &Maps, status: &Status, selection: Selection, first_failure: Option<&Failure>) -> Result<(), Error> {
    let (id, counts) = (&*output::clean(&status.id), status.counts());
    let outcome = match status.state {
        MapState::Uploading | MapState::Running => {
            output::warning(format_args!("the map is still {}: {counts}; add --follow to wait", cell(&status.state)));
            status.wait_reason().into_iter().for_each(note);
            return Err(Error::Reported(UNFINISHED));
        }
        MapState::Succeeded => {
            let duration = status.duration().map(|duration| format!(" in {duration}")).unwrap_or_default();
            output::stderr_line(&format!("ok: {counts}{duration}"));
            Ok(())
        }
        MapState::Failed | MapState::Cancelled => {
            let verb = if status.state == MapState::Failed { "failed" } else { "was cancelled" };
            output::error(format_args!("the map {verb}: {counts}"));
            status.error().into_iter().for_each(note);
            for line in first_failure.into_iter().flat_map(Failure::lines) {
                output::stderr_line(&format!("  {line}"));
            }
            if status.failed > 0 && !selection.failed {
                note(format!("all failures: `whisp map results {id} --failed`"));
            }
            if status.succeeded < status.total {
                note(format!("to run the rest, once any cause is corrected: `whisp map rerun {id}`"));
            }
            Err(Error::Reported(FAILED))
        }
    };
    match (status.reducer(), status.reducer_activation()) {
        (Some(name), Some(activation)) if selection.follow => reducer::follow(maps, status, &name, &activation)?,
        (Some(name), Some(activation)) if status.has_reducer_failed() => {
            return Err(reducer::failure(
                id,
                &format!("{name} has failed; see `whisp activation result {activation}`"),
            ));
        }
        (Some(name), Some(activation)) => note(format!("invoked {name}; see `whisp activation result {activation}`")),
        (Some(name), None) => note(format!("{name} was not invoked")),
        (None, _) => {}
    }
    outcome
}

/// Whether the next request would wait for the map.
fn has_caught_up(page: &Page) -> bool {
    let bytes: usize = page.results.iter().map(|entry| entry.get().len()).sum();
    bytes < SHORT_PAGE_BYTES && !page.map.state.has_ended()
}

fn note(text: String) {
    output::stderr_line(&format!("  {}", output::advice(text)));
}
