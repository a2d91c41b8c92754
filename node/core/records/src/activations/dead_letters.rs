//! Reads and purges the dead letters of a namespace. The shard creates them, and the invoker redrives them.

mod document;
mod listing;
mod metrics;
mod selection;

use std::sync::Arc;

use prometheus_client::{metrics::counter::Counter, registry::Registry};
use protocol::{
    ActivationId, EntityName,
    command::{ShardOp, ShardReply},
    letter_share::{self, LetterKind, Share},
    peer::leader::{Found, Query},
    retry::{
        DeadLetter, DeadLetterPage, DeadLetterQuery, DeadLetterSize, PageStart, RetryOp, RetryReply, StoredPayload,
    },
};
use whisp_base::live::LiveSetting;
use whisp_cluster::raft::{Groups, ProposeError};
use whisp_public_api::bodies::dead_letters::{DeadLetterCount, FunctionLetters};

pub use self::{listing::Listing, selection::Selection};

/// Dead letters that one read or purge handles.
const PAGE: u32 = 200;

/// Cheap to clone.
#[derive(Clone)]
pub struct DeadLetters {
    groups: Groups,
    limit: LiveSetting<DeadLetterSize>,
    purged: Counter,
    pub redriven: Counter,
    pub refusals: Counter,
}

impl DeadLetters {
    /// Also registers the metrics. `limit` applies to each [share](letter_share).
    pub fn register(groups: Groups, limit: LiveSetting<DeadLetterSize>, registry: &mut Registry) -> Self {
        let (purged, redriven, refusals) = Default::default();
        let dead_letters = Self { groups, limit, purged, redriven, refusals };
        metrics::register(registry, dead_letters.clone());
        dead_letters
    }

    pub fn limit(&self) -> DeadLetterSize {
        *self.limit
    }

    /// Reads at the shard's leader.
    ///
    /// # Errors
    /// [`ProposeError`] if no leader answers in time; so for all methods here.
    pub async fn page(&self, query: DeadLetterQuery) -> Result<DeadLetterPage, ProposeError> {
        match self.groups.query(self.groups.shard_of(&query.namespace), Query::DeadLetters(query)).await? {
            Found::DeadLetters(page) => Ok(page),
            _ => Err(unexpected()),
        }
    }

    /// The share of each of `letters`, if it has one.
    async fn shares(
        &self,
        namespace: &EntityName,
        letters: Vec<ActivationId>,
    ) -> Result<Vec<Option<Share>>, ProposeError> {
        if letters.is_empty() || !self.groups.has_level(letter_share::LEVEL) {
            return Ok(vec![None; letters.len()]);
        }
        let query = Query::LetterShares { namespace: namespace.clone(), letters };
        match self.groups.query(self.groups.shard_of(namespace), query).await? {
            Found::LetterShares(shares) => Ok(shares),
            _ => Err(unexpected()),
        }
    }

    /// The size of the letters of `namespace` and of each of its functions.
    pub async fn count(&self, namespace: &EntityName) -> Result<DeadLetterCount, ProposeError> {
        let (size, limit) = (self.size(namespace).await?, self.limit());
        let mut count = DeadLetterCount {
            count: size.count,
            bytes: size.bytes,
            max_count: limit.count,
            max_bytes: limit.bytes,
            full: size.reaches(&limit),
            ..DeadLetterCount::default()
        };
        if self.groups.has_level(letter_share::LEVEL) {
            let query = Query::ShareUsage { namespace: namespace.clone() };
            let Found::ShareUsage(usage) = self.groups.query(self.groups.shard_of(namespace), query).await? else {
                return Err(unexpected());
            };
            let functions = usage.shares.iter().map(|entry @ (share, used)| FunctionLetters {
                name: share.function.clone(),
                expires: share.kind == LetterKind::Unretried,
                count: used.size.count,
                bytes: used.size.bytes,
                dropped: used.dropped,
                full: usage.is_full(entry, limit),
            });
            count.functions = Some(functions.collect());
            (count.expiring, count.full) = (usage.totals.unretried.count, usage.refuses_work(limit));
        }
        Ok(count)
    }

    pub async fn size(&self, namespace: &EntityName) -> Result<DeadLetterSize, ProposeError> {
        Ok(self.page(without_payloads(namespace, PageStart::First, 0)).await?.size)
    }

    pub async fn get(
        &self,
        namespace: &EntityName,
        id: ActivationId,
    ) -> Result<Option<(DeadLetter, StoredPayload)>, ProposeError> {
        let query =
            DeadLetterQuery { max_payload_bytes: u64::MAX, ..without_payloads(namespace, PageStart::At(id), 1) };
        let found = self.page(query).await?.letters.pop().filter(|(letter, _)| letter.id == id);
        Ok(found.and_then(|(letter, payload)| Some((letter, payload?))))
    }

    /// Deletes the dead letter `id` on behalf of `subject`. Returns false if there is none.
    pub async fn purge(&self, namespace: &EntityName, id: ActivationId, subject: &str) -> Result<bool, ProposeError> {
        let page = self.page(without_payloads(namespace, PageStart::At(id), 1)).await?;
        let exists = page.letters.iter().any(|(letter, _)| letter.id == id);
        if exists {
            self.delete(namespace, vec![id], subject).await?;
        }
        Ok(exists)
    }

    /// Deletes the dead letters of `namespace`, and returns their number.
    ///
    /// The ops name the letters, so one that is applied late or twice deletes none that arrived after this call.
    pub async fn purge_all(&self, namespace: &EntityName, subject: &str) -> Result<u64, ProposeError> {
        let mut purged = 0;
        loop {
            let page = self.page(without_payloads(namespace, PageStart::First, PAGE)).await?;
            let ids: Vec<_> = page.letters.iter().map(|(letter, _)| letter.id).collect();
            let count = ids.len() as u64;
            if count > 0 {
                self.delete(namespace, ids, subject).await?;
            }
            purged += count;
            if count < u64::from(PAGE) {
                return Ok(purged);
            }
        }
    }

    async fn delete(&self, namespace: &EntityName, ids: Vec<ActivationId>, subject: &str) -> Result<(), ProposeError> {
        // Logged first, because an op that times out may still commit.
        tracing::info!(%namespace, subject, ?ids, "purging dead letters");
        let count = ids.len() as u64;
        let op = ShardOp::Retry(Arc::new(RetryOp::Purge { namespace: namespace.clone(), ids }));
        match self.groups.propose_shard(self.groups.shard_of(namespace), op).await? {
            ShardReply::Retry(RetryReply::Purged) => {
                self.purged.inc_by(count);
                Ok(())
            }
            reply => Err(ProposeError::Fatal(format!("unexpected reply to a purge: {reply:?}"))),
        }
    }
}

fn unexpected() -> ProposeError {
    ProposeError::Fatal("unexpected reply to a query of dead letters".to_owned())
}

fn without_payloads(namespace: &EntityName, start: PageStart, limit: u32) -> DeadLetterQuery {
    DeadLetterQuery { namespace: namespace.clone(), start, limit, max_payload_bytes: 0 }
}
