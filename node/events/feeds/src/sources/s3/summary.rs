//! The position of an S3 feed: sketches of the objects that it has reported.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::sketch::{Item, Sketch};
use crate::source::{Position, SourceError};

/// An object's time of modification, in seconds since the epoch. Never 0.
pub(super) type Seconds = u32;

/// The reported objects are split by their time of modification, so that a burst of new ones does not overflow the
/// comparison of the older ones. The times only choose a sketch: a wrong one can repeat events, but not lose any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Summary {
    pub watermark: Seconds,
    /// The objects up to the watermark.
    pub settled: Sketch,
    pub recent: Sketch,
    /// Reported objects were forgotten, so until a listing ends, one that looks created may be changed instead.
    pub has_forgotten: bool,
    /// CREATE could not list the whole bucket. The sketches are empty, and objects before this time count as reported.
    pub starts_at: Option<Seconds>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    version: u8,
    watermark: Seconds,
    settled: String,
    recent: String,
    has_forgotten: bool,
    starts_at: Option<Seconds>,
}

impl Summary {
    pub fn insert(&mut self, item: Item, modified: Seconds) {
        self.sketch_of(modified).insert(item);
    }

    pub fn remove(&mut self, item: Item, modified: Seconds) {
        self.sketch_of(modified).remove(item);
    }

    fn sketch_of(&mut self, modified: Seconds) -> &mut Sketch {
        if modified <= self.watermark { &mut self.settled } else { &mut self.recent }
    }

    pub fn all(&self) -> Sketch {
        self.settled.union(&self.recent)
    }

    /// At most 58 KB.
    pub fn encode(&self) -> Position {
        let Self { watermark, has_forgotten, starts_at, .. } = *self;
        let (settled, recent) = (self.settled.encode(), self.recent.encode());
        serde_json::json!(Stored { version: 1, watermark, settled, recent, has_forgotten, starts_at }).to_string()
    }

    pub fn decode(position: &str) -> Result<Self, SourceError> {
        let decode = || {
            let stored = serde_json::from_str::<Stored>(position).ok().filter(|stored| stored.version == 1)?;
            let Stored { watermark, has_forgotten, starts_at, .. } = stored;
            let (settled, recent) = (Sketch::decode(&stored.settled)?, Sketch::decode(&stored.recent)?);
            Some(Self { watermark, settled, recent, has_forgotten, starts_at })
        };
        decode().ok_or_else(|| SourceError("the feed's position cannot be read; create the feed again".to_owned()))
    }
}

pub(super) fn seconds(time: Timestamp) -> Seconds {
    time.as_second().max(1).try_into().unwrap_or(Seconds::MAX)
}
