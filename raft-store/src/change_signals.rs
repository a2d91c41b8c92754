//! Wakes the readers of change logs. Feeds share a fixed number of signals, so a wake-up may be for another feed.

use protocol::feed::FeedId;
use tokio::sync::Notify;

const SIGNALS: usize = 256;

pub(crate) struct ChangeSignals([Notify; SIGNALS]);

impl ChangeSignals {
    pub fn new() -> Self {
        Self([const { Notify::const_new() }; SIGNALS])
    }

    pub fn of(&self, feed: FeedId) -> &Notify {
        &self.0[feed.0 as usize % SIGNALS]
    }
}
