//! Tells peers and the operator which kinds run where.

mod lost;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::{FutureExt, OptionFuture, join};
use whisp_base::background::{self, loops};
use whisp_containers::{
    backend::{Backend, labels_of},
    kinds::labels,
};
use whisp_transport::liveness::Members;

use super::Invoker;

/// How often the backend is asked for its kinds, which change when an interpreter is removed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

impl Invoker {
    /// Publishes the kinds of `backend` now, and returns the endless task that keeps them up to date.
    pub fn publish_kinds(&self, backend: Arc<dyn Backend>) -> impl Future<Output = ()> + use<> {
        let members = self.members().clone();
        members.set_container_memory(self.0.context.pools.memory_limit().as_mib());
        members.publish_kinds(&labels_of(&*backend));
        let invoker = self.clone();
        loops::KINDS.supervise(move || {
            let toolchains = backend.toolchains().filter(|_| backend.builder().is_ok()).cloned();
            let replacing = toolchains.map(|toolchains| lost::replace_interpreters(invoker.clone(), toolchains));
            let publishing = follow_kinds(members.clone(), Arc::clone(&backend));
            join(publishing, OptionFuture::from(replacing)).map(drop)
        })
    }

    /// Logs [`Self::kind_warnings`] once the peers' kinds are known.
    pub async fn log_kind_warnings(self) {
        self.0.scheduler.forwarder.discover_kinds().await;
        for warning in self.kind_warnings().await {
            tracing::warn!("{warning}");
        }
    }

    /// A warning for each kind of stored actions that no live node runs. There is none while a live peer has not said
    /// what it runs.
    pub async fn kind_warnings(&self) -> Vec<String> {
        let (entities, members) = (&self.0.context.entities, self.members());
        let stored = match entities.stored_kinds().await {
            Ok(stored) => stored,
            Err(error) => return vec![format!("cannot check the kinds of stored actions: {error}")],
        };
        let peers = members.peer_kinds();
        if members.live().iter().any(|peer| !peers.knows(peer.node)) {
            return Vec::new();
        }
        let elsewhere: BTreeSet<&str> = peers.all();
        let is_missing =
            |kind: &str| !members.runs_here(kind) && !elsewhere.contains(kind) && !entities.kinds().is_deprecated(kind);
        let warnings = stored.iter().filter(|(kind, _)| is_missing(kind)).map(|(kind, usage)| {
            let others = if usage.actions > 1 { format!(" and {} more", usage.actions - 1) } else { String::new() };
            if let Some(needed) = labels::requirement(kind) {
                return format!(
                    "no live node runs the build of the action {}{others}, which needs {needed}: provide that and \
                     restart a node, or deploy the actions again",
                    usage.example
                );
            }
            format!(
                "no live node runs {kind}, the kind of the action {}{others}: install its runtime or map the kind in \
                 [runtimes.interpreters] and restart a node, or update the actions to another kind",
                usage.example
            )
        });
        warnings.collect()
    }
}

async fn follow_kinds(members: Members, backend: Arc<dyn Backend>) {
    let mut before = labels_of(&*backend);
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        let backend = Arc::clone(&backend);
        let kinds = background::blocking(move || labels_of(&*backend)).await;
        for kind in before.iter().filter(|kind| !kinds.contains(kind) && labels::requirement(kind).is_none()) {
            tracing::warn!(kind, "the interpreter of a kind was removed; `whisp status` shows the remedy");
        }
        members.publish_kinds(&kinds);
        before = kinds;
    }
}
