//! Delivers each activation of a namespace once, soon after the host has stored it.

use std::{
    thread,
    time::{Duration, Instant},
};

use serde::Deserialize;

use super::window::{self, CAPACITY, Key, Range, Records, Window};
use crate::{
    Client, Error, Route,
    commands::activation::record::{self, Activation},
    output,
};

/// An activation that is running when following begins is noticed unless this many have started since it did.
const LOOKBACK: usize = 2000;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Concurrent requests for records, so that a burst on a distant host does not take a round trip per activation.
const CONCURRENCY: usize = 8;
const LIST_FAILED: &str = "Unable to obtain the list of activations";

/// Follows the activations of the key's namespace. Every `name` is `[package/]name`; `None` selects all activations.
#[derive(Debug)]
pub struct Follower {
    name: Option<String>,
    window: Window,
}

impl Follower {
    /// Delivers the activations that are stored from now on.
    ///
    /// # Errors
    /// If the existing ones cannot be listed.
    pub fn from_now(client: &Client, name: Option<&str>) -> Result<Self, Error> {
        Self::with_tail(client, name, 0)
    }

    /// Like [`Self::from_now`], but begins with the newest `tail` activations.
    pub(crate) fn with_tail(client: &Client, name: Option<&str>, tail: usize) -> Result<Self, Error> {
        let window = Window::after(&Listing { client, name }, tail, LOOKBACK)?;
        Ok(Self { name: name.map(str::to_owned), window })
    }

    /// Delivers the activations that started at `unix_ms` or later.
    pub fn since(name: Option<&str>, unix_ms: u64) -> Self {
        Self { name: name.map(str::to_owned), window: Window::since(unix_ms) }
    }

    /// Calls `visit` for each new activation, the oldest start first. It costs one request if there is none.
    ///
    /// # Errors
    /// Those of requests and of `visit`. The next call delivers what this one did not.
    pub fn poll(
        &mut self,
        client: &Client,
        mut visit: impl FnMut(&Activation) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let listing = Listing { client, name: self.name.as_deref() };
        loop {
            let has_more = self.window.catch_up(&listing)?;
            if !has_more {
                self.window.refresh(&listing)?;
            }
            if self.window.take_overflow() {
                output::warning(format_args!(
                    "more than {CAPACITY} activations are waiting, so the oldest are skipped; select one action"
                ));
            }
            fetch_each(client, &self.window.pending(), &mut visit, |key| self.window.mark_delivered(key))?;
            if !has_more {
                return Ok(());
            }
        }
    }

    /// Polls until `limit` has passed, or forever. It outlasts an outage of a host that has answered before.
    pub(crate) fn follow(
        mut self,
        client: &Client,
        limit: Option<Duration>,
        mut visit: impl FnMut(&Activation) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let began = Instant::now();
        self.poll(client, &mut visit)?;
        repeat(limit.map(|limit| limit.saturating_sub(began.elapsed())), || self.poll(client, &mut visit))
    }
}

/// Calls `poll` at intervals until `limit` has passed, or forever. It outlasts an outage of the host.
pub(super) fn repeat(limit: Option<Duration>, mut poll: impl FnMut() -> Result<(), Error>) -> Result<(), Error> {
    let (began, mut outage) = (Instant::now(), None);
    while limit.is_none_or(|limit| began.elapsed() < limit) {
        thread::sleep(POLL_INTERVAL);
        match poll() {
            Ok(()) => outage = None,
            Err(error) if is_transient(&error) => {
                if outage.is_none() {
                    output::warning(format_args!("{error}; retrying"));
                }
                outage = Some(error);
            }
            Err(error) => return Err(error),
        }
    }
    outage.map_or(Ok(()), Err)
}

fn is_transient(error: &Error) -> bool {
    matches!(error.root(), Error::Unreachable(_)) || matches!(error.status(), Some(429 | 500..))
}

/// Calls `visit` for the newest `count` activations that started in `range`, the oldest first.
pub(super) fn visit_newest(
    client: &Client,
    name: Option<&str>,
    range: &Range,
    count: usize,
    visit: impl FnMut(&Activation) -> Result<(), Error>,
) -> Result<(), Error> {
    let keys = Vec::from_iter(window::newest(&Listing { client, name }, range, count)?);
    if keys.len() == CAPACITY {
        output::warning(format_args!("only the newest {CAPACITY} activations are shown; choose a shorter period"));
    }
    fetch_each(client, &keys, visit, |_| {})
}

/// Calls `visit` for all activations that started in `range`, the oldest first.
pub(super) fn visit_all(
    client: &Client,
    name: Option<&str>,
    range: &Range,
    mut visit: impl FnMut(&Activation) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut next = Some(*range.start());
    while let Some(first) = next.filter(|first| range.contains(first)) {
        let slice = window::first_slice(&Listing { client, name }, &(first..=*range.end()))?;
        visit_newest(client, name, &slice, CAPACITY, &mut visit)?;
        next = slice.end().checked_add(1);
    }
    Ok(())
}

/// Visits the records of `keys` in order, and calls `done` after each.
fn fetch_each(
    client: &Client,
    keys: &[Key],
    mut visit: impl FnMut(&Activation) -> Result<(), Error>,
    mut done: impl FnMut(&Key),
) -> Result<(), Error> {
    for batch in keys.chunks(CONCURRENCY) {
        let records: Vec<_> = thread::scope(|scope| {
            let requests: Vec<_> = batch.iter().map(|(_, id)| scope.spawn(|| Activation::fetch(client, id))).collect();
            requests.into_iter().map(|request| request.join().expect("a request does not panic")).collect()
        });
        for (key, record) in batch.iter().zip(records) {
            match record {
                Ok(activation) => visit(&activation)?,
                // The record expired after it was listed.
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error.context(format!("Unable to get activation '{}'", key.1))),
            }
            done(key);
        }
    }
    Ok(())
}

/// The listing of activations in the REST API.
struct Listing<'a> {
    client: &'a Client,
    name: Option<&'a str>,
}

impl Listing<'_> {
    fn route(&self, range: &Range) -> Route {
        let mut route = record::route().query("since", range.start());
        if let Ok(upto) = i64::try_from(*range.end()) {
            route = route.query("upto", upto);
        }
        self.name.into_iter().fold(route, |route, name| route.query("name", name))
    }
}

impl Records for Listing<'_> {
    type Error = Error;

    fn count(&self, range: &Range) -> Result<usize, Error> {
        #[derive(Deserialize)]
        struct Count {
            activations: usize,
        }
        let count = self.client.get_as::<Count>(&self.route(range).query("count", true));
        count.map(|count| count.activations).map_err(|error| error.context(LIST_FAILED))
    }

    fn page(&self, range: &Range, skip: usize) -> Result<Vec<Key>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Summary {
            start: u64,
            activation_id: String,
        }
        // A limit of 0 asks for the host's largest page.
        let page = self.client.get_as::<Vec<Summary>>(&self.route(range).query("limit", 0).query("skip", skip));
        let page = page.map_err(|error| error.context(LIST_FAILED))?;
        Ok(page.into_iter().map(|summary| (summary.start, summary.activation_id)).collect())
    }
}
