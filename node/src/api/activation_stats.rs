//! `GET …/activationstats`: a time series of a namespace's records. Not in OpenWhisk.

use std::time::Duration;

use actix_web::HttpResponse;
use protocol::{EntityName, ErrorCode, peer::leader::Which};
use serde::Serialize;
use tokio::{sync::Semaphore, time::timeout};
use whisp_admin_api::Prices;
use whisp_base::live::LiveSetting;
use whisp_invoke::activations::{
    scan::{PAGE_RECORDS, Scan},
    stats::{Aggregator, Range, Sequences, Stats},
};

use super::{activations::activation_query, body::blocking, error::ApiError, extract::Call, respond};
use crate::config::{NodeConfig, StoreLevel};
use crate::shared_settings::SharedSettings;

const DEFAULT_RANGE_MS: u64 = 3_600_000;
const MAX_RECORDS: usize = 50_000;
/// Each request holds a few megabytes and keeps a core busy while it reads.
const MAX_CONCURRENT: usize = 2;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// The route's settings and its concurrency limit.
pub(crate) struct ActivationStats {
    prices: LiveSetting<Prices>,
    stores_all_records: LiveSetting<bool>,
    permits: Semaphore,
}

impl ActivationStats {
    pub fn new(settings: &SharedSettings) -> Self {
        let stores_all = |NodeConfig { activations, .. }: &NodeConfig| {
            let levels = [activations.store_blocking_result_level, activations.store_non_blocking_result_level];
            levels == [StoreLevel::StoreAlways; 2]
        };
        Self {
            prices: settings.follow(|config| config.prices.clone()),
            stores_all_records: settings.follow(stores_all),
            permits: Semaphore::new(MAX_CONCURRENT),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Document<'a> {
    #[serde(flatten)]
    stats: Stats,
    prices: &'a Prices,
    stores_all_records: bool,
}

/// `?name=&since=&upto=&step=`: 200 · 400 · 403 not the caller's · 429 too many at once · 503.
pub(super) async fn get(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let ActivationStats { prices, stores_all_records, permits } = &call.state.services()?.activation_stats;
    let Which { name, since_ms, upto_ms } = activation_query(&call.query)?;
    let upto = upto_ms.unwrap_or(call.received_ms);
    let since = since_ms.unwrap_or(upto.saturating_sub(DEFAULT_RANGE_MS));
    let range = Range::new(since, upto, call.query.parsed("step", "a number of milliseconds")?);
    let range = range.map_err(|error| ApiError::bad_request(error.to_string()))?;

    let busy = |_| ApiError::new(ErrorCode::TooManyRequests, "Too many requests for statistics; try again later.");
    let _permit = timeout(QUEUE_TIMEOUT, permits.acquire()).await.map_err(busy)?;
    let sequences = if name.is_some() { Sequences::Counted } else { Sequences::Ignored };
    let mut aggregator = Aggregator::new(range, sequences, MAX_RECORDS);
    if name.is_some() {
        aggregator.split_by_version();
    }
    let mut scan = Scan::new(namespace, Which { name, since_ms: Some(range.since), upto_ms: Some(range.upto) }, None);
    while !scan.is_finished() && aggregator.wanted() > 0 {
        let page = scan.next_page(&call.state.activations, aggregator.wanted().min(PAGE_RECORDS)).await?;
        // This HTTP worker also drives invocations.
        aggregator = blocking(move || {
            page.iter().for_each(|record| aggregator.add(record));
            aggregator
        })
        .await?;
    }
    let own_prices = prices.clone();
    let stats = blocking(move || aggregator.finish(&own_prices)).await?;
    Ok(respond::ok(&Document { stats, prices, stores_all_records: **stores_all_records }))
}
