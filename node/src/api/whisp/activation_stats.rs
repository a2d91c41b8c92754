//! The statistics of a namespace's calls, as a time series and as OpenMetrics. Not in OpenWhisk.

use std::time::Duration;
use std::{cmp::Reverse, sync::Arc};

use actix_web::HttpResponse;
use protocol::call_stats::Refusals;
use protocol::{
    EntityName, ErrorCode,
    call_stats::{MAX_SERIES, SummaryQuery},
    peer::leader::Which,
};
use tokio::time::timeout;
use whisp_admin_api::Prices;
use whisp_base::fair_permits::{FairPermit, FairPermits};
use whisp_base::live::LiveSetting;
use whisp_invoke::CallCountReader;
use whisp_public_api::bodies::stats::CallStats;
use whisp_public_api::bodies::stats::RefusedRequests;
use whisp_records::activations::{
    scan::{PAGE_RECORDS, Scan},
    stats::{Aggregator, Range},
};

use super::exposition;
use crate::{
    api::{
        openwhisk::activations::activation_query,
        request::{body::blocking, error::ApiError, extract::Call, respond},
    },
    config::{NodeConfig, StoreLevel},
    metrics::functions,
    shared_settings::SharedSettings,
};

const DEFAULT_RANGE_MS: u64 = 3_600_000;
const DEFAULT_ACTIONS: u64 = 20;
const MAX_RECORDS: usize = 50_000;
/// Each request holds a few megabytes and keeps a core busy while it reads.
const MAX_CONCURRENT: usize = 2;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// The routes' settings and their concurrency limit.
pub(crate) struct ActivationStats {
    counts: CallCountReader,
    prices: LiveSetting<Prices>,
    stores_all_records: LiveSetting<bool>,
    permits: FairPermits,
}

impl ActivationStats {
    pub fn new(settings: &SharedSettings, counts: CallCountReader) -> Self {
        let stores_all = |NodeConfig { activations, .. }: &NodeConfig| {
            let levels = [activations.store_blocking_result_level, activations.store_non_blocking_result_level];
            levels == [StoreLevel::StoreAlways; 2]
        };
        Self {
            counts,
            prices: settings.follow(|config| config.prices.clone()),
            stores_all_records: settings.follow(stores_all),
            permits: FairPermits::new(MAX_CONCURRENT),
        }
    }

    pub fn counts(&self) -> &CallCountReader {
        &self.counts
    }

    async fn acquire_permit(&self, namespace: &EntityName) -> Result<FairPermit<'_>, ApiError> {
        let busy = || ApiError::new(ErrorCode::TooManyRequests, "Too many requests for statistics; try again later.");
        timeout(QUEUE_TIMEOUT, self.permits.acquire(namespace.as_str())).await.ok().ok_or_else(busy)
    }
}

/// `GET …/activationstats?name=&type=&since=&upto=&step=&limit=`: 200 · 400 · 403 not the caller's · 429 too many at
/// once · 503.
pub(crate) async fn get(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let service = &call.state.services.activation_stats;
    let StatsRequest { range, query, max_actions } = StatsRequest::parse(call)?;
    let periods = range.counted_periods(call.received_ms);
    if periods.is_some() {
        service.counts.flush_cluster(&namespace).await;
    }

    let _permit = service.acquire_permit(&namespace).await?;
    let mut aggregator = Aggregator::new(range, query.clone(), MAX_RECORDS);
    let mut refusals: Vec<RefusedRequests> = Vec::new();
    if let Some((first, last)) = periods {
        let (mut summary, coverage) = service.counts.summary(&namespace, first, last, &query).await?;
        refusals = describe_refusals(summary.take_refusals(), max_actions);
        aggregator.set_counts(summary, coverage);
    }
    if let Some(which) = aggregator.uncounted() {
        aggregator = add_records(call, Scan::new(namespace.clone(), which, None), aggregator).await?;
    }
    let prices = service.prices.clone();
    let stats = blocking(move || aggregator.finish(&prices, max_actions)).await?;
    let keeps_records = call.state.entities.limits_in_effect(&namespace).store_activations.unwrap_or(true);
    let stores_all_records = *service.stores_all_records && keeps_records;
    Ok(respond::ok(&CallStats { stores_all_records, refusals, ..stats }))
}

fn describe_refusals(mut rows: Vec<(Arc<str>, Refusals)>, limit: usize) -> Vec<RefusedRequests> {
    rows.sort_by_key(|(_, refusals)| Reverse(refusals.total()));
    let describe = |(name, refusals): (Arc<str>, Refusals)| {
        let counts = refusals.by_status().filter(|(_, count)| *count > 0);
        RefusedRequests {
            name: name.to_string(),
            statuses: counts.map(|(status, count)| (status.to_string(), count)).collect(),
        }
    };
    rows.into_iter().take(limit).map(describe).collect()
}

/// `GET …/metrics?format=`: 200 · 400 · 403 not the caller's · 429 too many at once · 503.
pub(crate) async fn scrape(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let service = &call.state.services.activation_stats;
    let format = exposition::format(call.request())?;
    service.counts.flush_cluster(&namespace).await;

    let _permit = service.acquire_permit(&namespace).await?;
    let totals = service.counts.totals(&namespace).await?;
    service.counts.retire_deleted(&namespace, &totals).await;
    let series = service.counts.with_uncalled(&namespace, totals).await?;
    Ok(format.stream(functions::in_parts(series)))
}

struct StatsRequest {
    range: Range,
    query: SummaryQuery,
    max_actions: usize,
}

impl StatsRequest {
    fn parse(call: &Call) -> Result<Self, ApiError> {
        let Which { name, since_ms, upto_ms } = activation_query(&call.query)?;
        let upto = upto_ms.unwrap_or(call.received_ms);
        let since = since_ms.unwrap_or(upto.saturating_sub(DEFAULT_RANGE_MS));
        let step = call.query.parsed("step", "a number of milliseconds")?;
        let range = Range::for_counts(since, upto, step, call.received_ms);
        let range = range.map_err(|error| ApiError::bad_request(error.to_string()))?;
        let call_type = call.query.parsed("type", "function, sequence, composition, app, task or trigger")?;
        let limit = call.query.parsed("limit", "a number")?.unwrap_or(DEFAULT_ACTIONS);
        if limit > MAX_SERIES {
            return Err(ApiError::bad_request(format!("`limit` must be at most {MAX_SERIES}")));
        }
        Ok(Self { range, query: SummaryQuery { name, call_type, step_ms: range.step }, max_actions: limit as usize })
    }
}

async fn add_records(call: &Call, mut scan: Scan, mut aggregator: Aggregator) -> Result<Aggregator, ApiError> {
    while !scan.is_finished() && aggregator.wanted() > 0 {
        let page = scan.next_page(&call.state.activations, aggregator.wanted().min(PAGE_RECORDS)).await?;
        // This HTTP worker also drives invocations.
        aggregator = blocking(move || {
            page.iter().for_each(|record| aggregator.add(record));
            aggregator
        })
        .await?;
    }
    Ok(aggregator)
}
