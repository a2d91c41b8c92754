//! Reads the cluster's [counts of calls](protocol::call_stats).

use std::{sync::Arc, time::Duration};

use protocol::{
    EntityName, ShardId,
    call_stats::{
        CallAnswer, CallCounts, CallQuery, CallSummary, Callee, MAX_SERIES, Period, RetireSeries, SummaryQuery,
    },
    command::ShardOp,
    peer::{
        Call, PeerCall,
        leader::{Found, Query},
    },
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use whisp_base::{background::blocking, task::boxed};
use whisp_cluster::raft::ProposeError;
use whisp_entities::{EntityError, resolved::ResolvedAction};

use super::Invoker;
use crate::context::Context;
use whisp_records::{
    activations::stats::CountCoverage,
    usage::{FunctionSeries, NodeSeries, deleted_callees::is_deleted, uncalled},
};

/// The latest calls of a slower node appear in a later read.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// One scrape makes room for this many new functions.
const MAX_RETIRED: usize = 1000;

/// Asks a node to commit its counts for a shard now.
#[derive(Serialize, Deserialize)]
struct FlushCalls(ShardId);

impl PeerCall for FlushCalls {
    const CALL: Call = Call::FLUSH_CALLS;
    type Answer = ();
}

/// Cheap to clone.
#[derive(Clone)]
pub struct CallCountReader(Arc<Context>);

impl CallCountReader {
    /// Also answers the readers on other nodes.
    pub fn start(invoker: &Invoker) -> Self {
        let context = Arc::clone(&invoker.0.context);
        let calls = context.meter.calls.clone();
        context.groups.peers().serve(&context.background, move |_, FlushCalls(shard)| {
            let calls = calls.clone();
            async move { _ = timeout(FLUSH_TIMEOUT, calls.flush(shard)).await }
        });
        Self(context)
    }

    pub fn node_series(&self) -> NodeSeries {
        self.0.meter.calls.series.clone()
    }

    /// Counts a request for the web action `action` that got `status` without running it, if that is a refusal.
    pub fn count_refused_request(&self, owner: &EntityName, action: &ResolvedAction, status: u16) {
        self.0.meter.calls.count_refused_request(owner, action, status);
    }

    /// Has all live nodes commit their counts, so that the next read includes every call that has been answered.
    #[boxed]
    pub async fn flush_cluster(&self, namespace: &EntityName) {
        let shard = self.0.groups.shard_of(namespace);
        let here = |FlushCalls(shard)| self.0.meter.calls.flush(shard);
        // Each node also commits by itself.
        drop(self.0.ask_members(FLUSH_TIMEOUT, |_| FlushCalls(shard), here).await);
    }

    /// Sums the periods from `first` to `last`.
    #[boxed]
    pub async fn summary(
        &self,
        namespace: &EntityName,
        first: Period,
        last: Period,
        query: &SummaryQuery,
    ) -> Result<(CallSummary, CountCoverage), ProposeError> {
        let mut coverage = CountCoverage { started_since_ms: first.start_ms(), ended_since_ms: 0 };
        let mut sum = CallSummary::default();
        let mut next = Some(first);
        while let Some(first) = next {
            let query = CallQuery::Summary { first, last, query: query.clone() };
            let CallAnswer::Summary(page) = self.ask(namespace, query).await? else { return Err(unexpected()) };
            next = page.next;
            coverage.ended_since_ms = page.counted_since_ms;
            sum = blocking(move || sum.merge(page.summary)).await;
        }
        Ok((sum, coverage))
    }

    /// The running totals of everything that `namespace` calls.
    #[boxed]
    pub async fn totals(&self, namespace: &EntityName) -> Result<Vec<(Callee, CallCounts)>, ProposeError> {
        let mut all: Vec<(Callee, CallCounts)> = Vec::new();
        loop {
            let after = all.last().map(|(callee, _)| callee.clone());
            match self.ask(namespace, CallQuery::Totals { after }).await? {
                CallAnswer::Totals(page) if page.is_empty() => return Ok(all),
                CallAnswer::Totals(page) => all.extend(page),
                _ => return Err(unexpected()),
            }
        }
    }

    /// `totals`, and zeros for the namespace's actions that have none, so that a scraper sees their first calls.
    #[boxed]
    pub async fn with_uncalled(
        &self,
        namespace: &EntityName,
        totals: Vec<(Callee, CallCounts)>,
    ) -> Result<Vec<FunctionSeries>, EntityError> {
        let (meta, owner) = (self.0.groups.store().meta(), namespace.clone());
        Ok(blocking(move || uncalled::complete(&meta, &owner, totals)).await?)
    }

    /// Lets new functions replace the deleted ones among `totals`, which a scrape has just read, if the table is nearly full.
    #[boxed]
    pub async fn retire_deleted(&self, namespace: &EntityName, totals: &[(Callee, CallCounts)]) {
        let groups = &self.0.groups;
        if totals.len() + MAX_RETIRED < MAX_SERIES as usize {
            return;
        }
        let mut callees: Vec<Callee> = totals.iter().map(|(callee, _)| callee.clone()).collect();
        let (meta, owner) = (groups.store().meta(), namespace.clone());
        callees = blocking(move || {
            callees.into_iter().filter(|callee| is_deleted(&meta, &owner, callee)).take(MAX_RETIRED).collect()
        })
        .await;
        if !callees.is_empty() {
            let op = ShardOp::RetireSeries(Arc::new(RetireSeries { namespace: namespace.clone(), callees }));
            // The next scrape repeats it.
            drop(groups.propose_shard(groups.shard_of(namespace), op).await);
        }
    }

    async fn ask(&self, namespace: &EntityName, query: CallQuery) -> Result<CallAnswer, ProposeError> {
        let groups = &self.0.groups;
        match groups.query(groups.shard_of(namespace), Query::Calls { namespace: namespace.clone(), query }).await? {
            Found::Calls(answer) => Ok(answer),
            _ => Err(unexpected()),
        }
    }
}

fn unexpected() -> ProposeError {
    ProposeError::Fatal("unexpected reply to a read of the counts of calls".to_owned())
}
