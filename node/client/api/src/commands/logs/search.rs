//! `--search`: prints the newest lines that contain a text, and says where the search stopped.

use serde::Deserialize;

use super::line::{Format, Line, Selection, explain};
use crate::{Client, Error, commands::activation::time, output};

pub(super) const DEFAULT_MATCHES: u32 = 100;
const MAX_PAGE: usize = 1000;
/// A host bounds the work of each request, so this bounds that of the command.
const MAX_REQUESTS: usize = 10;

pub(super) struct Search<'a> {
    pub selection: Selection,
    pub text: &'a str,
    pub since_ms: Option<u64>,
    pub limit: usize,
    pub cursor: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    lines: Vec<Line>,
    warnings: Vec<String>,
    next: Option<String>,
    searched_since: Option<u64>,
}

impl Search<'_> {
    /// Prints the matches, the oldest first.
    pub fn run(self, client: &Client, format: Format) -> Result<(), Error> {
        let route = self.selection.route("logsearch").query("q", self.text);
        let route = self.since_ms.into_iter().fold(route, |route, ms| route.query("since", ms));
        let (mut lines, mut warnings, mut cursor, mut stopped_at) = (Vec::new(), Vec::new(), self.cursor, None);
        for _ in 0..MAX_REQUESTS {
            let route = route.clone().query("limit", MAX_PAGE.min(self.limit - lines.len()));
            let route = cursor.iter().fold(route, |route, cursor| route.query("cursor", cursor));
            let page: Page = client.get_as(&route).map_err(|error| explain(error, "search logs"))?;
            self.selection.check_filtered(&page.lines)?;
            lines.extend(page.lines);
            warnings.extend(page.warnings);
            (cursor, stopped_at) = (page.next, page.searched_since);
            if cursor.is_none() || lines.len() >= self.limit {
                break;
            }
        }
        lines.iter().rev().try_for_each(|line| line.print(format))?;
        warnings.sort();
        warnings.dedup();
        warnings.iter().for_each(output::warning);
        if let Some((cursor, unix_ms)) = cursor.zip(stopped_at) {
            let (time, cursor) = (time::local(unix_ms), output::clean(&cursor).into_owned());
            output::stderr_line(&format!("Searched back to {time}; add --cursor {cursor} to search older lines"));
        } else if lines.is_empty() {
            output::stderr_line(&format!("No line contains '{}'", output::clean(self.text)));
        }
        Ok(())
    }
}
