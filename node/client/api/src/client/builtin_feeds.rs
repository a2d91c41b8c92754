//! Finds the feed of a trigger that has no `feed` annotation, as when the npm client `openwhisk` has created it.

use whisp_public_api::bodies::monitoring::FeedSummary;

use super::Client;
use crate::{Error, Name, Route, platform};

impl Client {
    /// An action of the built-in feed that fires `trigger`. `None` also if the host cannot tell.
    ///
    /// # Errors
    /// If the host does not answer.
    pub fn builtin_feed_of(&self, trigger: &Name) -> Result<Option<Name>, Error> {
        if platform::is_wsk() {
            return Ok(None);
        }
        let route = Route::new(["namespaces", trigger.namespace.as_str(), "feeds"]).query("name", &trigger.entity);
        let feeds: Vec<FeedSummary> = match self.get_as(&route.query("limit", 1)) {
            Err(error) if error.lacks_route() => return Ok(None),
            feeds => feeds?,
        };
        let feed = feeds.iter().find(|feed| feed.name == trigger.entity.as_str());
        feed.and_then(|feed| feed.action.as_deref()).map(Name::parse).transpose()
    }
}
