//! Reads the lines of a namespace's apps from this node's store, in the order of their stamps.

use std::{io, sync::atomic::Ordering};

use serde::{Deserialize, Serialize};
use whisp_base::task;

use super::{
    AppLogs, BUILD_LOG, Line, NOTE_STREAM, Origin, PAGE_BYTES, ProcessFilter, contains,
    segments::{Entry, Segment},
    store::Store,
    time_of,
};

/// A scan stops at the first position that it reaches after reading this much.
const MAX_SCANNED: usize = 16 << 20;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Scan {
    pub namespace: String,
    pub name: Option<String>,
    /// The range of stamps, inclusive.
    pub from: u64,
    pub upto: u64,
    pub newest_first: bool,
    /// In lower case. Every line contains the empty text.
    pub text: String,
    pub limit: usize,
    /// The logs of earlier generations were purged. The node that reads sets it.
    #[serde(skip)]
    pub oldest_generation: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Scanned {
    /// In the order of the scan.
    pub lines: Vec<Line>,
    /// The stamp at which to continue, unless the range was read to its end.
    pub unread: Option<u64>,
    /// The store has no later line that can be read yet.
    pub written: u64,
    /// Each continues "Node 'name' ".
    pub warnings: Vec<String>,
}

impl Scan {
    /// Converts between a stamp and its place in the order of the scan, in both directions.
    const fn rank(&self, stamp: u64) -> u64 {
        if self.newest_first { !stamp } else { stamp }
    }
}

impl AppLogs {
    /// # Errors
    /// If a file cannot be read.
    pub async fn scan(&self, scan: Scan, processes: ProcessFilter) -> io::Result<Scanned> {
        let is_search = !scan.text.is_empty() || scan.newest_first && !processes.selects_all();
        let _turn = if is_search { Some(self.0.searches.acquire(&scan.namespace).await) } else { None };
        let logs = self.clone();
        task::blocking(move || logs.0.scan(&scan, &processes, MAX_SCANNED)).await?
    }
}

impl Store {
    pub fn scan(&self, scan: &Scan, processes: &ProcessFilter, max_bytes: usize) -> io::Result<Scanned> {
        let written = self.written.load(Ordering::SeqCst);
        let upto = scan.upto.min(written);
        let mut logs = self.select(&scan.namespace, scan.name.as_deref());
        logs.retain(|log| log.generation() >= scan.oldest_generation);
        // Fewer roles may read builds than the output of apps.
        logs.retain(|log| scan.name.is_some() || log.names().1 != BUILD_LOG);
        // Each with the first rank that it can hold. The segments of different apps overlap.
        let mut segments: Vec<(u64, &str, Segment)> = Vec::new();
        for log in logs.iter().filter(|_| scan.limit > 0 && scan.from <= upto) {
            let stored = log.segments.lock();
            for &segment in stored.list.iter().filter(|segment| segment.last >= scan.from && segment.first <= upto) {
                let begin = if scan.newest_first { segment.last.min(upto) } else { segment.first.max(scan.from) };
                segments.push((scan.rank(begin), log.names().1, segment));
            }
        }
        segments.sort_by_key(|(begin, ..)| *begin);

        let (mut found, mut unread, mut bytes_read) = (Vec::new(), None, 0);
        for &(begin, name, segment) in &segments {
            if unread.is_some_and(|unread| unread <= begin) {
                break;
            }
            // Stopping at the first rank would get the caller nowhere.
            if bytes_read >= max_bytes && begin > segments[0].0 {
                unread = Some(begin);
                break;
            }
            let bytes = segment.read(&self.dir)?;
            bytes_read += bytes.len();
            let mut entries: Vec<_> =
                Entry::all(&bytes).filter(|entry| (scan.from..=upto).contains(&entry.stamp)).collect();
            // The lines that a note reports as dropped may be those of any process.
            entries.retain(|entry| entry.stream == NOTE_STREAM || processes.selects(entry.label));
            if scan.newest_first {
                entries.reverse();
            }
            let matches = entries.iter().filter(|entry| contains(&String::from_utf8_lossy(entry.text), &scan.text));
            found.extend(
                matches.take(scan.limit.saturating_add(1)).map(|entry| (scan.rank(entry.stamp), line(name, entry))),
            );
            unread = unread.into_iter().chain(keep_page(&mut found, scan.limit)).min();
        }
        found.retain(|(rank, _)| unread.is_none_or(|unread| *rank < unread));

        // Only a follower misses what was removed. For a search, the log simply begins later.
        let overtaken =
            logs.iter().filter(|log| !scan.newest_first && log.segments.lock().removed_upto >= scan.from.max(1));
        let mut warnings: Vec<_> =
            overtaken.map(|log| format!("no longer has some earlier lines of '{}'", log.names().1)).collect();
        let problem = self.problem.lock().clone().filter(|_| !logs.is_empty());
        warnings.extend(problem.map(|cause| format!("does not store the output of apps: {cause}")));
        let (lines, unread) = (found.into_iter().map(|(_, line)| line).collect(), unread.map(|rank| scan.rank(rank)));
        Ok(Scanned { lines, unread, written, warnings })
    }
}

/// Sorts `found` and cuts it to one page. Returns the first rank that it removed.
fn keep_page(found: &mut Vec<(u64, Line)>, limit: usize) -> Option<u64> {
    found.sort_by_key(|(rank, _)| *rank);
    let mut bytes = 0;
    let fitting = found.iter().take(limit).take_while(|(_, line)| {
        bytes += line.size();
        bytes <= PAGE_BYTES
    });
    let count = fitting.count();
    found.drain(count..).next().map(|(rank, _)| rank)
}

fn line(name: &str, entry: &Entry<'_>) -> Line {
    Line {
        time: time_of(entry.stamp),
        stream: entry.stream.to_owned(),
        text: String::from_utf8_lossy(entry.text).into_owned(),
        name: name.to_owned(),
        origin: Origin::App { label: entry.label.to_owned(), stamp: entry.stamp },
    }
}
