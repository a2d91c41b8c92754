//! Reads the totals from the shards, then groups and prices them.

use std::collections::BTreeMap;

use protocol::{
    EntityName, ShardId,
    kv::{Answer, Read},
    peer::leader::{Found, Query},
    usage::{Totals, UsageKey, UsageQuery},
};
use whisp_admin_api::{Grouping, Prices, StoredState, UsageFigures, UsageReport, UsageRow};
use whisp_base::{clock, live::LiveSetting};
use whisp_cluster::raft::{Groups, ProposeError};

use super::request::{Request, date};

const PAGE_ROWS: u32 = 1000;
const MAX_ROWS: usize = 50_000;
const MB_MS_PER_GB_SECOND: f64 = 1024.0 * 1000.0;

#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Unavailable(#[from] ProposeError),
}

/// Produces reports. Cheap to clone.
#[derive(Clone)]
pub struct Reports {
    groups: Groups,
    prices: LiveSetting<Prices>,
}

type GroupKey = (Option<u32>, Option<String>, Option<String>);

impl Reports {
    pub fn new(groups: Groups, prices: LiveSetting<Prices>) -> Self {
        Self { groups, prices }
    }

    pub async fn report(&self, request: &Request) -> Result<UsageReport, UsageError> {
        let ((first_day, last_day), by) = (request.days(clock::unix_ms())?, request.grouping()?);
        let name =
            |text| EntityName::new(text).map_err(|_| UsageError::Invalid(format!("{text:?} is not a namespace")));
        let namespace = request.namespace.as_deref().map(name).transpose()?;
        let shards = match &namespace {
            Some(namespace) => vec![self.groups.shard_of(namespace)],
            None => self.groups.shards().collect(),
        };
        let mut grouped = BTreeMap::new();
        let mut state = Vec::<StoredState>::new();
        for shard in shards {
            let query = UsageQuery { namespace: namespace.clone(), first_day, last_day, after: None, limit: PAGE_ROWS };
            self.read(shard, query, by, &mut grouped).await?;
            state.extend(self.stored_state(shard, namespace.as_ref()).await?);
        }
        state.sort_by(|a, b| a.namespace.cmp(&b.namespace));
        let mut total = Totals::default();
        grouped.values().for_each(|totals| total.add(totals));
        let row = |((day, namespace, action), totals): (GroupKey, Totals)| UsageRow {
            day: day.map(|day| date(day).to_string()),
            namespace,
            action,
            figures: priced(&totals, &self.prices),
        };
        Ok(UsageReport {
            from: date(first_day).to_string(),
            to: date(last_day).to_string(),
            by,
            prices: Prices::clone(&self.prices),
            rows: grouped.into_iter().map(row).collect(),
            total: priced(&total, &self.prices),
            state: Some(state),
        })
    }

    /// Of `namespace`, or of all in `shard`. It bypasses the namespace's budget for state requests, so that a busy
    /// namespace still gets its report.
    async fn stored_state(
        &self,
        shard: ShardId,
        namespace: Option<&EntityName>,
    ) -> Result<Vec<StoredState>, UsageError> {
        let sizes = match namespace {
            None => self.groups.kv_sizes(shard).await?,
            Some(namespace) => {
                let query = Query::Kv { namespace: namespace.clone(), read: Read::Size };
                let Found::Kv(Answer::Size(size)) = self.groups.query(shard, query).await? else {
                    return Err(ProposeError::Fatal("unexpected reply to a usage query".to_owned()).into());
                };
                vec![(namespace.clone(), size)]
            }
        };
        let stored = sizes.into_iter().filter(|(_, size)| size.keys > 0).map(|(namespace, size)| StoredState {
            namespace: namespace.to_string(),
            keys: size.keys,
            bytes: size.charged_bytes(),
        });
        Ok(stored.collect())
    }

    async fn read(
        &self,
        shard: ShardId,
        mut query: UsageQuery,
        by: Grouping,
        grouped: &mut BTreeMap<GroupKey, Totals>,
    ) -> Result<(), UsageError> {
        loop {
            let Found::Usage(page) = self.groups.query(shard, Query::Usage(query.clone())).await? else {
                return Err(ProposeError::Fatal("unexpected reply to a usage query".to_owned()).into());
            };
            query.after = page.get(PAGE_ROWS as usize - 1).map(|(key, _)| key.clone());
            for (UsageKey { day, namespace, action }, totals) in page {
                let key =
                    (by.day.then_some(day), by.namespace.then(|| namespace.to_string()), by.action.then_some(action));
                grouped.entry(key).or_default().add(&totals);
            }
            if grouped.len() > MAX_ROWS {
                let text = format!("the report has more than {MAX_ROWS} rows; choose fewer days or dimensions");
                return Err(UsageError::Invalid(text));
            }
            if query.after.is_none() {
                return Ok(());
            }
        }
    }
}

fn priced(totals: &Totals, prices: &Prices) -> UsageFigures {
    let gb_seconds = totals.billed_mb_ms as f64 / MB_MS_PER_GB_SECOND;
    let cost = gb_seconds * prices.per_gb_second + totals.activations as f64 / 1e6 * prices.per_million_activations;
    UsageFigures {
        activations: totals.activations,
        failures: totals.failures,
        cold_starts: totals.cold_starts,
        duration_ms: totals.duration_ms,
        billed_ms: totals.billed_ms,
        gb_seconds,
        // Hide the error of binary floating point.
        cost: (cost * 1e12).round() / 1e12,
    }
}
