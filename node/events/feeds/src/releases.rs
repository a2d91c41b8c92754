//! Removes what deleted feeds leave in their shard and at their source. Each release has an owner, like a feed.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use protocol::{FullyQualifiedName, Revision, document::Document};
use tokio::time::Instant;
use whisp_base::{background::loops, backoff::Backoff, clock, task::boxed};
use whisp_cluster::documents::Versioned;

use crate::{
    Feeds,
    changes::PendingRelease,
    context::{Context, Unavailable},
    secrets::{self, Reference},
    source::{Source, SourceError},
    sources::postgres::Postgres,
    subscription::{Release, Stage},
};

const MAX_RUNNING: usize = 64;
/// Keeps one namespace's unreachable servers from taking all of [`MAX_RUNNING`].
const MAX_REMOTE_PER_NAMESPACE: usize = 4;
/// While there are releases, the interval for noticing deadlines, retries and changes of ownership.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
/// A server that takes longer to accept a connection counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

impl Feeds {
    /// The replication slot of the feed of `trigger`, if a deletion could not drop it now. An open connection says nothing
    /// about that, because it outlasts a change of the password.
    ///
    /// # Errors
    /// [`Unavailable`].
    #[boxed]
    pub async fn undroppable_slot(&self, trigger: &FullyQualifiedName) -> Result<Option<String>, Unavailable> {
        let key = trigger.to_string();
        let loaded = self.context.read(move |context| context.load(&key)).await?;
        let Some(loaded) = loaded.filter(|loaded| loaded.source.name() == Postgres.name()) else { return Ok(None) };
        let (slot, probe) = Postgres::release_probe(loaded.feed);
        let connect = self.context.connectors.update(loaded.source, &probe, "");
        let connects = secrets::problem(&loaded.secrets).is_none()
            && matches!(tokio::time::timeout(PROBE_TIMEOUT, connect).await, Ok(Ok(())));
        Ok((!connects).then_some(slot))
    }
}

#[derive(Default)]
struct Releaser {
    /// By key; true for those that contact a server.
    running: HashMap<String, bool>,
    /// The time of the next attempt.
    retries: HashMap<String, (Instant, Backoff)>,
}

/// Never returns.
pub(crate) async fn run(context: Arc<Context>) {
    let mut releases = context.changes.releases.subscribe();
    let (mut releaser, mut attempts) = (Releaser::default(), FuturesUnordered::new());
    loop {
        let (placement, here) = (context.placement(), Some(context.groups.node()));
        let has_releases = {
            let all = releases.borrow_and_update();
            releaser.retries.retain(|key, _| all.contains_key(key));
            for (key, release) in all.iter() {
                if releaser.running.len() >= MAX_RUNNING {
                    break;
                }
                if releaser.may_start(key, release) && placement.owner(key) == here {
                    releaser.running.insert(key.clone(), release.is_remote);
                    let (context, key) = (&context, key.clone());
                    attempts.push(async move {
                        let outcome = loops::FEED_RELEASES.isolate(&key, attempt(context, &key)).await;
                        (outcome.unwrap_or_else(|| Err(Unavailable("it is set aside after a panic".to_owned()))), key)
                    });
                }
            }
            !all.is_empty()
        };
        tokio::select! {
            // The sender lives in the context.
            _ = releases.changed() => {}
            Some((outcome, key)) = attempts.next() => releaser.ended(key, outcome),
            () = tokio::time::sleep(POLL_INTERVAL), if has_releases => {}
        }
    }
}

impl Releaser {
    fn may_start(&self, key: &str, release: &PendingRelease) -> bool {
        if matches!(release.stage, Stage::Creating { deadline_ms } if clock::unix_ms() < deadline_ms)
            || self.running.contains_key(key)
            || self.retries.get(key).is_some_and(|(due, _)| Instant::now() < *due)
        {
            return false;
        }
        let namespace = key.split('/').next();
        let competes = |(other, is_remote): &(&String, &bool)| **is_remote && other.split('/').next() == namespace;
        !release.is_remote || self.running.iter().filter(competes).count() < MAX_REMOTE_PER_NAMESPACE
    }

    fn ended(&mut self, key: String, outcome: Result<(), Unavailable>) {
        self.running.remove(&key);
        let Err(Unavailable(error)) = outcome else { return };
        let mut backoff = self.retries.get(&key).map_or(BACKOFF, |(_, backoff)| *backoff);
        if backoff.failures() == 0 {
            tracing::warn!(feed = key, ?error, "failed to release a deleted feed; retrying");
        }
        self.retries.insert(key, (Instant::now() + backoff.next_delay(), backoff));
    }
}

async fn attempt(context: &Arc<Context>, key: &str) -> Result<(), Unavailable> {
    let owned_key = key.to_owned();
    let stored = context.read(move |context| Ok(context.groups.document::<Release>(&owned_key)?)).await?;
    let Some(Versioned { revision, value: Release { spec, stage } }) = stored else { return Ok(()) };
    let unchanged = vec![Release::unchanged(key, Some(revision))];
    let Stage::Deleted { deadline_ms } = stage else {
        // From this write on, the CREATE cannot succeed any more.
        return context.write_if(unchanged, vec![spec.put_release(Stage::deleted())]).await.map(drop);
    };
    context.remove_state(&spec, revision).await?;
    let sealed = spec.clone();
    let (source, feed, secrets) = context.read(move |context| sealed.open(context)).await?;
    let lost = lost_secret(&secrets, revision).filter(|_| spec.needs_release());
    let outcome = match lost {
        Some(name) => Err(SourceError(format!("its secret {name} was deleted or changed"))),
        None => context.connectors.release(source, &feed).await,
    };
    if let Err(error) = outcome {
        context.metrics.of(source).error();
        if lost.is_none() && clock::unix_ms() < deadline_ms {
            return Err(Unavailable(error.0));
        }
        tracing::warn!(
            trigger = %spec.trigger, feed = key, source = spec.source, error = ?error.0,
            "gave up releasing a feed; remove what it left on its server by hand"
        );
    }
    context.write_if(unchanged, vec![Release::delete(key)]).await.map(drop)
}

/// A secret that no longer has the value it had when the feed was `deleted`. No list shows a deleted feed, so its server
/// must not get a later value, which may even be that of the namespace's next owner.
fn lost_secret(secrets: &[Reference], deleted: Revision) -> Option<&str> {
    let lost = secrets.iter().find(|used| !used.state.as_ref().is_ok_and(|revision| *revision < deleted))?;
    Some(&lost.name)
}
