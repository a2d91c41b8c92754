//! `--search`: prints the newest lines that contain a text, and says where the search stopped.

use whisp_public_api::bodies::logs::LogSearchPage;

use super::{
    line::{self, Format, Selection, explain},
    window::Range,
};
use crate::{Client, Error, commands::activation::time, output};
use crate::{commands::table::time_cell, progress::Progress};

pub(super) const DEFAULT_MATCHES: u32 = 100;
const MAX_PAGE: usize = 1000;
/// A host bounds the work of each request, so this bounds that of a search whose period has no start.
const MAX_REQUESTS: usize = 10;

pub(super) struct Search<'a> {
    pub selection: Selection,
    /// Every line contains the empty text.
    pub text: &'a str,
    pub period: Range,
    pub limit: usize,
    pub cursor: Option<String>,
}

impl Search<'_> {
    /// Reads up to `max_pages` pages, and returns them as one.
    pub fn fetch(&self, client: &Client, max_pages: usize) -> Result<LogSearchPage, Error> {
        let route = self.selection.route("logsearch").query("q", self.text).query("since", self.period.start());
        let route = i64::try_from(*self.period.end()).into_iter().fold(route, |route, ms| route.query("upto", ms));
        let mut found = LogSearchPage { next: self.cursor.clone(), ..LogSearchPage::default() };
        let mut progress: Option<Progress> = None;
        for _ in 0..max_pages {
            let route = route.clone().query("limit", MAX_PAGE.min(self.limit - found.lines.len()));
            let route = found.next.iter().fold(route, |route, cursor| route.query("cursor", cursor));
            let page: LogSearchPage = client.get_as(&route)?;
            found.lines.extend(page.lines);
            found.warnings.extend(page.warnings);
            (found.next, found.searched_since) = (page.next, page.searched_since);
            if found.next.is_none() || found.lines.len() >= self.limit {
                break;
            }
            let label = format!("searched back to {}", time_cell(found.searched_since));
            progress.get_or_insert_with(|| Progress::spinner(&label)).set_label(&label);
        }
        found.warnings.sort();
        found.warnings.dedup();
        Ok(found)
    }

    /// Prints the matches, the oldest first.
    pub fn run(self, client: &Client, format: Format) -> Result<(), Error> {
        let max_pages = if *self.period.start() == 0 { MAX_REQUESTS } else { usize::MAX };
        let found = self.fetch(client, max_pages).map_err(|error| explain(error, "search logs"))?;
        let LogSearchPage { lines, warnings, next, searched_since, .. } = found;
        lines.iter().rev().try_for_each(|line| line::print(line, format))?;
        warnings.iter().for_each(output::warning);
        if let Some((cursor, unix_ms)) = next.zip(searched_since) {
            let (time, cursor) = (time::local(unix_ms), output::clean(&cursor).into_owned());
            output::stderr_line(&format!("Searched back to {time}; add --cursor {cursor} to search older lines"));
        } else if lines.is_empty() {
            output::stderr_line(&format!("No line contains '{}'", output::clean(self.text)));
        }
        Ok(())
    }
}
