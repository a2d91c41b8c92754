//! The option `replace`, for tools that declare all of a feed's parameters. An UPDATE with it resets what it omits, and a
//! READ with it tells what such an UPDATE would do.

use serde_json::{Value, json};
use whisp_base::clock;
use whisp_public_api::packages::BuiltinPackage;

use super::{Call, Failure};
use crate::{
    source::{Delivery, Feed},
    subscription::{Loaded, Spec},
};

impl Call<'_> {
    pub(super) fn replaces(&self) -> bool {
        crate::source::asks_to_replace(self.parameters)
    }

    /// The member `replace` of READ.
    pub(super) async fn preview(&self, current: &Loaded) -> Value {
        let feed = match self.configure_anew(current, clock::unix_ms()).await {
            Ok((_, feed)) => feed,
            Err(Failure::Refused(cause)) => return json!({ "invalid": cause }),
            Err(other) => return json!({ "invalid": other.into_result(self.source.dialect())["error"] }),
        };
        match (self.obstacle(current, &feed), self.source.delivery()) {
            (None, _) => json!({ "keepsPosition": true }),
            (Some(cause), Delivery::Stream) => json!({ "keepsPosition": false, "gap": cause }),
            (Some(_), _) => json!({ "keepsPosition": false }),
        }
    }

    /// The feed that an UPDATE with `replace` stores.
    pub(super) async fn replacement(&self, current: &Loaded, now_ms: u64) -> Result<(Spec, Feed), Failure> {
        let (spec, feed) = self.configure_anew(current, now_ms).await?;
        match self.obstacle(current, &feed) {
            None => Ok((spec, feed)),
            Some(cause) => Err(Failure::Refused(format!("the feed cannot be updated because {cause}; use CREATE"))),
        }
    }

    async fn configure_anew(&self, current: &Loaded, now_ms: u64) -> Result<(Spec, Feed), Failure> {
        let mut parameters = self.parameters.clone();
        // A new random token would change the URL that a webhook's senders have.
        if let Some(token) = current.feed.config.pointer("/endpoint/token") {
            parameters.entry("token").or_insert_with(|| token.clone());
        }
        // An alarm needs its current dates, which may have passed.
        self.configure(current.spec().id, &parameters, Some(current).filter(|_| self.is_schedule()), now_ms).await
    }

    fn is_schedule(&self) -> bool {
        matches!(self.source.delivery(), Delivery::Schedule(_))
    }

    /// Why `feed` cannot continue from the position of `current`.
    fn obstacle(&self, current: &Loaded, feed: &Feed) -> Option<String> {
        if self.is_schedule() {
            return None;
        }
        let Some(mut origin) = origin(self.source.name()) else {
            return Some("its source does not support `replace`".to_owned());
        };
        if current.subscription.disabled.is_some() {
            return Some("it is disabled".to_owned());
        }
        let [old, new] = [&current.feed, feed].map(|feed| self.source.describe(feed, &self.context.public_url));
        origin.find(|name| old.get(*name) != new.get(*name)).map(|name| format!("its {name} changes"))
    }
}

/// The members of READ's `config` that a position belongs to. `None` if `source` does not support `replace`.
fn origin(source: &str) -> Option<impl Iterator<Item = &'static str>> {
    let package = BuiltinPackage::of_source(source)?;
    package.source.as_ref()?.supports_replace.then(|| package.names(|parameter| parameter.is_origin))
}

#[cfg(test)]
mod tests {
    use protocol::{EntityName, EntityPath, FullyQualifiedName};

    use super::*;
    use crate::{source::Request, sources};

    #[test]
    fn every_stream_has_an_origin_that_read_shows() {
        let name = |text| EntityName::new(text).unwrap();
        let trigger = FullyQualifiedName::new(EntityPath::namespace(name("n")), name("t"));
        let parameters = json!({
            "brokers": "b:1", "url": "mqtt://h", "topic": "t", "host": "h", "port": 1, "dbname": "d", "username": "u",
            "user": "u", "password": "p", "tables": "t", "since": "5", "prefix": "p",
            "endpoint": "http://h", "bucket": "b", "suffix": "s",
        });
        for source in sources::ALL.iter().filter(|source| matches!(source.delivery(), Delivery::Stream)) {
            let mut origin = origin(source.name()).expect("an origin");
            let request = Request {
                action: source.actions()[0],
                trigger: &trigger,
                id: "0",
                parameters: parameters.as_object().unwrap(),
                current: None,
                public_url: "",
                now_ms: 0,
            };
            let feed = Feed { trigger: trigger.clone(), id: "0".into(), config: source.configure(&request).unwrap() };
            let shown = source.describe(&feed, "");
            assert!(origin.all(|name| shown.contains_key(name)), "{}: {shown:?}", source.name());
        }
    }
}
