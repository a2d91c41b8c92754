//! `GET …/apis`, `…/apiusage` and `…/apilogs`: a namespace's APIs, their usage and their recent responses.

use std::str::FromStr;

use actix_web::HttpResponse;
use protocol::{
    EntityName, ErrorCode,
    api_usage::{
        ApiResponsesQuery, ApiUsageQuery, CallTotals, GroupBy, Interval, LoggedResponse, MINUTE_MS, OTHER_STATUS,
        Series, SeriesFilter,
    },
    peer::leader::{Found, Query},
};
use serde_json::json;
use whisp_entities::resolve::purged::PurgedNamespaces;
use whisp_gateway::{Api, Gateway, Operation, policy::KeyId};
use whisp_public_api::bodies::apis::{
    ApiCalls, ApiLatency, ApiResponse, ApiSeries, ApiUsage, ApiUsageRow, ClosedAction,
};

use crate::api::{
    ingress::gateway::origin,
    request::{
        error::ApiError,
        extract::Call,
        respond::{self, WithPurged},
    },
};

const DEFAULT_LOG_LIMIT: u32 = 50;
const MAX_LOG_LIMIT: u32 = 1000;

/// 200 the APIs as they are served, without secrets, and the actions that they close · 403.
pub async fn apis(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let gateway = &call.state.services.gateway;
    let (origin, domains) = (origin(call.request(), gateway), gateway.api_domains(&namespace));
    let operation = |operation: &Operation| {
        json!({
            "operation": operation.name,
            "action": operation.backend.as_ref().map(|backend| format!("/{}", backend.action)),
            "responseType": operation.backend.as_ref().map(|backend| backend.response_type.as_str()),
        })
    };
    let described = |api: &Api| {
        json!({
            "name": api.definition.title,
            "basePath": api.definition.base_path,
            "url": Gateway::url(&origin, &namespace, &api.definition.base_path),
            "updated": api.updated_ms,
            "usesKeys": api.definition.policy.uses_keys(),
            "operations": api.definition.operations.iter().map(operation).collect::<Vec<_>>(),
        })
    };
    let (purged, mut apis) = (PurgedNamespaces { entities: &call.state.entities, user: &namespace }, Vec::new());
    for api in gateway.apis(&namespace) {
        let backends = api.definition.operations.iter().filter_map(|operation| operation.backend.as_ref());
        let actions: Vec<_> = backends.map(|backend| backend.action.clone()).collect();
        let purged_namespaces = purged.of_names(&actions, api.revision).await?;
        apis.push(WithPurged { document: described(&api), purged_namespaces });
    }
    let closed = gateway.closed_actions(&namespace).into_iter();
    let closed: Vec<_> =
        closed.map(|(action, api)| ClosedAction { action: format!("/{action}"), api: api.to_string() }).collect();
    Ok(respond::ok(&json!({ "apis": apis, "domains": domains, "closed": closed })))
}

/// `?since=&upto=&interval=&group=&api=&operation=&key=`: 200 totals per period and group · 400 · 403 · 503.
pub async fn usage(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let filter = filter(call, &namespace)?;
    let name = call.query.get("interval").unwrap_or("hour");
    let (interval, default_periods) = match name {
        "minute" => (Interval::Minute, 60),
        "hour" => (Interval::Hour, 24),
        "day" => (Interval::Day, 30),
        _ => return Err(ApiError::query("interval", "expected minute, hour or day")),
    };
    let period_ms = u64::from(interval.minutes()) * MINUTE_MS;
    let upto = parsed(call, "upto", TIME)?.unwrap_or(call.received_ms);
    let since = parsed(call, "since", TIME)?.unwrap_or(upto.saturating_sub((default_periods - 1) * period_ms));
    if since > upto {
        return Err(ApiError::query("since", "it is later than upto"));
    }
    // Far enough from the maximum that the end of the last period is representable.
    let minute = |ms: u64| (ms / MINUTE_MS).min(u64::from(u32::MAX / 2)) as u32;
    let (first_minute, last_minute, group_by) = (minute(since), minute(upto), group_by(call)?);
    let query = ApiUsageQuery { namespace: namespace.clone(), first_minute, last_minute, interval, filter, group_by };
    let Found::ApiUsage(rows) = ask(call, &namespace, Query::ApiUsage(query)).await? else { return Err(unexpected()) };
    let rows = rows.ok_or_else(|| {
        ApiError::bad_request("The report is too large. Use a shorter range, a longer interval or fewer groups.")
    })?;

    let mut total = CallTotals::default();
    let row = |((minute, series), totals): (&(u32, Series), &CallTotals)| {
        total.add(totals);
        ApiUsageRow {
            start: u64::from(*minute) * MINUTE_MS,
            series: shown_series(series, group_by),
            totals: shown_calls(totals),
        }
    };
    let rows: Vec<_> = rows.iter().map(row).collect();
    let start_ms = |minute| u64::from(interval.start_of(minute)) * MINUTE_MS;
    Ok(respond::ok(&ApiUsage {
        interval: name.to_owned(),
        since: start_ms(first_minute),
        upto: start_ms(last_minute) + period_ms - 1,
        total: shown_calls(&total),
        rows,
    }))
}

/// `?since=&status=&limit=&api=&operation=&key=`: 200 responses, the newest first · 400 · 403 · 503.
pub async fn logs(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let limit = parsed(call, "limit", "a number")?.unwrap_or(DEFAULT_LOG_LIMIT);
    if !(1..=MAX_LOG_LIMIT).contains(&limit) {
        return Err(ApiError::query("limit", format!("expected 1 to {MAX_LOG_LIMIT}")));
    }
    let statuses = call.query.get("status").map_or(Some((0, u16::MAX)), status_range);
    let query = ApiResponsesQuery {
        namespace: namespace.clone(),
        filter: filter(call, &namespace)?,
        statuses: statuses
            .ok_or_else(|| ApiError::query("status", "expected a status such as 404, or a class such as 5xx"))?,
        since_ms: parsed(call, "since", TIME)?.unwrap_or(0),
        limit,
    };
    let Found::ApiResponses(responses) = ask(call, &namespace, Query::ApiResponses(query)).await? else {
        return Err(unexpected());
    };
    Ok(respond::ok(&responses.iter().map(shown_response).collect::<Vec<_>>()))
}

const TIME: &str = "milliseconds since the epoch";

fn parsed<T: FromStr>(call: &Call, name: &str, expected: &str) -> Result<Option<T>, ApiError> {
    let parse = |text: &str| text.parse().map_err(|_| ApiError::query(name, format!("expected {expected}")));
    call.query.get(name).map(parse).transpose()
}

/// A base path also selects an API that has been deleted since.
fn filter(call: &Call, namespace: &EntityName) -> Result<SeriesFilter, ApiError> {
    let gateway = &call.state.services.gateway;
    let base_path = |api: &str| match gateway.api(namespace, api) {
        Some(api) => Ok(api.definition.base_path.to_string()),
        None if api.starts_with('/') => Ok(api.to_owned()),
        None => Err(ApiError::query("api", "expected a base path, or the name of exactly one API")),
    };
    Ok(SeriesFilter {
        api: call.query.get("api").map(base_path).transpose()?,
        operation: call.query.get("operation").map(str::to_owned),
        key: parsed::<KeyId>(call, "key", "the id of an API key")?.map(|key| key.0),
    })
}

fn group_by(call: &Call) -> Result<GroupBy, ApiError> {
    let mut group_by = GroupBy::default();
    for part in call.query.get("group").unwrap_or("api").split(',') {
        match part {
            "api" => group_by.api = true,
            "operation" => group_by.operation = true,
            "key" => group_by.key = true,
            "none" => {}
            _ => return Err(ApiError::query("group", "expected none, or a list of api, operation and key")),
        }
    }
    Ok(group_by)
}

fn status_range(text: &str) -> Option<(u16, u16)> {
    let (digits, width) = text.strip_suffix("xx").map_or((text, 1), |class| (class, 100));
    let first = digits.parse::<u16>().ok()?.checked_mul(width).filter(|first| (100..1000).contains(first))?;
    Some((first, first + width - 1))
}

async fn ask(call: &Call, namespace: &EntityName, query: Query) -> Result<Found, ApiError> {
    let groups = &call.state.groups;
    let shard = groups.shard_of(namespace);
    Ok(call.limit_read(Some(shard), groups.query(shard, query)).await?)
}

fn unexpected() -> ApiError {
    tracing::error!("unexpected reply to a query of API usage");
    ApiError::default_of(ErrorCode::Internal)
}

fn milliseconds(microseconds: u64) -> f64 {
    microseconds as f64 / 1000.0
}

fn shown_calls(totals: &CallTotals) -> ApiCalls {
    let name = |status: u16| if status == OTHER_STATUS { "other".to_owned() } else { status.to_string() };
    ApiCalls {
        calls: totals.calls(),
        statuses: totals.statuses.iter().map(|(status, calls)| (name(*status), *calls)).collect(),
        latency_ms: ApiLatency {
            mean: milliseconds(totals.latency_sum_us / totals.calls().max(1)),
            p50: milliseconds(totals.percentile_us(50)),
            p95: milliseconds(totals.percentile_us(95)),
            p99: milliseconds(totals.percentile_us(99)),
            max: milliseconds(totals.latency_max_us),
        },
    }
}

fn shown_series(series: &Series, parts: GroupBy) -> ApiSeries {
    ApiSeries {
        api: parts.api.then(|| series.api.to_string()),
        operation: parts.operation.then(|| series.operation.to_string()),
        key: parts.key.then(|| series.key.map(|key| KeyId(key).to_string())),
    }
}

fn shown_response(response: &LoggedResponse) -> ApiResponse {
    ApiResponse {
        time: response.time_ms,
        request: response.request.clone(),
        request_id: response.request_id.clone(),
        status: response.status,
        latency_ms: milliseconds(response.latency_us),
        activation_id: response.activation.map(|id| id.to_string()),
        error: response.error.clone(),
        series: shown_series(&response.series, GroupBy { api: true, operation: true, key: true }),
    }
}
