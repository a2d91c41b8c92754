//! Reads many record summaries, one page at a time.

use std::{cmp::Reverse, fmt, str::FromStr};

use protocol::{Activation, ActivationId, EntityName, peer::leader::Which};
use whisp_cluster::raft::ProposeError;

use super::query::Activations;

/// The largest page that callers should read: under 1 MiB of summaries.
pub const PAGE_RECORDS: usize = 1000;

/// A record's position in lists: the newest start first, then by ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor(Reverse<u64>, ActivationId);

impl Cursor {
    pub fn of(record: &Activation) -> Self {
        Self(Reverse(record.start_ms), record.activation_id)
    }

    pub fn start_ms(self) -> u64 {
        self.0.0
    }

    pub fn id(self) -> ActivationId {
        self.1
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.start_ms(), self.1)
    }
}

impl FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (start_ms, id) = text.split_once('-').ok_or(())?;
        Ok(Self(Reverse(start_ms.parse().map_err(drop)?), id.parse().map_err(drop)?))
    }
}

/// Yields each matching record once, even if others are stored between two pages.
pub struct Scan {
    namespace: EntityName,
    /// Its `upto_ms` moves back with each page, so that no page reads the index from the top.
    which: Which,
    /// The number of records read that started at `which.upto_ms`.
    skip: usize,
    last: Option<Cursor>,
    is_finished: bool,
}

impl Scan {
    /// Begins with the record that follows `after`.
    pub fn new(namespace: EntityName, mut which: Which, after: Option<Cursor>) -> Self {
        which.upto_ms = which.upto_ms.into_iter().chain(after.map(Cursor::start_ms)).min();
        Self { namespace, which, skip: 0, last: after, is_finished: false }
    }

    pub fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// At most `limit` further records. A page can be empty before the scan is finished.
    pub async fn next_page(&mut self, records: &Activations, limit: usize) -> Result<Vec<Activation>, ProposeError> {
        let page = records.summaries(&self.namespace, self.which.clone(), self.skip, limit).await?;
        Ok(self.advance(page, limit))
    }

    fn advance(&mut self, mut page: Vec<Activation>, limit: usize) -> Vec<Activation> {
        self.is_finished = page.len() < limit;
        let Some(oldest) = page.last().map(Cursor::of) else { return page };
        if self.which.upto_ms != Some(oldest.start_ms()) {
            (self.which.upto_ms, self.skip) = (Some(oldest.start_ms()), 0);
        }
        self.skip += page.iter().rev().take_while(|record| record.start_ms == oldest.start_ms()).count();
        // A record that was stored meanwhile shifts those of its millisecond, so `skip` can fall short.
        page.retain(|record| Some(Cursor::of(record)) > self.last);
        self.last = self.last.max(Some(oldest));
        page
    }
}

#[cfg(test)]
pub(super) mod tests {
    use protocol::{
        ActivationStatus,
        activation::Response,
        entity::{Parameter, SemVer},
    };
    use serde_json::json;

    use super::*;

    /// A successful activation of an action with 256 MB.
    pub fn record(id: u8, start_ms: u64, duration_ms: u64) -> Activation {
        let name = EntityName::new("a").unwrap();
        let annotations = [("path", json!("a/a")), ("kind", json!("nodejs:20")), ("limits", json!({ "memory": 256 }))];
        Activation {
            namespace: name.clone(),
            name,
            version: SemVer::FIRST,
            subject: String::new(),
            activation_id: ActivationId::from_bytes([id; 16]),
            cause: None,
            start_ms,
            end_ms: Some(start_ms + duration_ms),
            duration_ms: Some(duration_ms),
            response: Response { status: ActivationStatus::Success, result: None, size: None },
            logs: Vec::new(),
            annotations: annotations.into_iter().map(|(key, value)| Parameter::new(key, value)).collect(),
            publish: false,
            filter_name: "a".into(),
        }
    }

    #[test]
    fn records_of_one_millisecond_are_read_once_while_others_arrive() {
        let original: Vec<_> = (0..20).map(|n| record(100 + n, 50 - u64::from(n / 7), 1)).collect();
        for (limit, resumed_at) in [(1, 0), (3, 0), (7, 0), (30, 0), (2, 5), (4, 14)] {
            let after = original[..resumed_at].last().map(|record| Cursor::of(record).to_string().parse().unwrap());
            let mut scan = Scan::new(original[0].namespace.clone(), Which::default(), after);
            let (mut stored, mut read) = (original.clone(), Vec::new());
            while !scan.is_finished() {
                let in_range = stored.iter().filter(|record| scan.which.upto_ms.is_none_or(|ms| record.start_ms <= ms));
                let page = scan.advance(in_range.skip(scan.skip).take(limit).cloned().collect(), limit);
                stored.extend(page.last().map(|last| record(0, last.start_ms, 1)));
                stored.sort_by_key(Cursor::of);
                read.extend(page);
            }
            assert_eq!(read, original[resumed_at..], "pages of {limit}");
        }
    }
}
