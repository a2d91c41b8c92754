//! Gives a candidate that has passed its probe its `min-warm` containers, so that its promotion causes no cold starts.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use protocol::{
    app::Form,
    call::ActionCall,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_base::task;
use whisp_containers::{PoolId, min_warm};

use super::{Apps, Target};

/// The most that a warm-up delays a promotion.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A node that starts no container for two rounds of its reconciler has its share, or lacks the memory for it.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(100);

/// Answered once the peer has started its share.
#[derive(Debug, Serialize, Deserialize)]
struct WarmCandidate {
    work: ActionCall,
    form: Form,
}

impl PeerCall for WarmCandidate {
    const CALL: Call = Call::WARM_CANDIDATE;
    type Answer = ();
}

impl Apps {
    /// Cannot fail, because a node that misses the warm-up starts its share after the promotion.
    pub(super) async fn warm_up(&self, target: &Target) {
        let context = &self.0.context;
        let peers: Vec<_> = context.members.live().iter().map(|peer| peer.node).collect();
        let minimum = min_warm::of(&target.action.action).unwrap_or(0);
        if minimum == 0 || (minimum == 1 && peers.is_empty()) {
            return;
        }
        let call = WarmCandidate { work: target.work(), form: target.app.form };
        let remote = join_all(peers.into_iter().map(|node| context.groups.peers().call(node, &call, TIMEOUT)));
        let _ = tokio::join!(self.warm_up_here(target.pool_id()), remote);
    }

    pub(super) fn serve_warm_ups(&self) {
        let apps = self.clone();
        self.0.context.groups.peers().serve(&self.0.context.background, move |_, call: WarmCandidate| {
            let apps = apps.clone();
            async move {
                if let Some(target) = apps.current_target(&call.work, call.form).await {
                    apps.warm_up_here(target.pool_id()).await;
                }
            }
        });
    }

    /// Runs in a task of its own, so that a cancelled rollout leaves no entry in `warming_candidates`.
    async fn warm_up_here(&self, key: PoolId) {
        let apps = self.clone();
        let warming = task::spawn_on(&self.0.context.background, async move {
            let context = &apps.0.context;
            apps.0.warming_candidates.0.lock().insert(key.clone());
            let began = Instant::now();
            let mut last_start = began;
            while last_start.elapsed() < QUIET_PERIOD && began.elapsed() < TIMEOUT {
                tokio::time::sleep(INTERVAL).await;
                if context.pools.app_containers().iter().any(|(pool, report)| *pool == key && report.starting > 0) {
                    last_start = Instant::now();
                }
            }
            apps.0.warming_candidates.0.lock().remove(&key);
        });
        // The task fails only if the node stops.
        let _ = warming.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<WarmCandidate>();
    }
}
