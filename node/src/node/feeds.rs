//! Connects feeds to the node's cluster, invoker and sandboxes.

use std::sync::Arc;

use prometheus_client::registry::Registry;
use whisp_feeds::{Feeds, Setup};
use whisp_invoke::{FeedHost, Invoker};

use super::Shared;

pub(super) fn start(shared: &Shared<'_>, invoker: &Invoker, registry: &mut Registry) -> Feeds {
    let setup = Setup {
        limits: shared.cluster.settings.follow(|config| config.feeds),
        groups: shared.cluster.groups.clone(),
        members: shared.cluster.members.clone(),
        key: shared.cluster.key.clone(),
        egress: shared.egress.clone(),
        host: Box::new(FeedHost(invoker.clone())),
        draining: Arc::clone(&shared.cluster.draining),
        public_url: shared.public_url.to_owned(),
        runtime: shared.work.clone(),
    };
    Feeds::start(setup, registry)
}
