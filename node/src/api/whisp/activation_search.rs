//! `GET …/activationsearch`: lists records with filters that have no index. Not in OpenWhisk.

use std::{ops::RangeInclusive, str::FromStr};

use actix_web::HttpResponse;
use protocol::{
    Activation, ActivationId, ActivationStatus, EntityName,
    activation::ActivationSummary,
    call_stats::{HTTP_STATUS, http_status, is_error},
    called_by,
    idempotency::Outcome,
    retry::annotation::{NEXT_ATTEMPT, RETRY_OF},
    rule_log,
};
use whisp_base::clock::MAX_OFFSET_MS;
use whisp_public_api::bodies::activations::ActivationPage;
use whisp_records::activations::scan::{Cursor, PAGE_RECORDS, Scan};

use crate::api::{
    openwhisk::activations::activation_query,
    request::{
        error::ApiError,
        extract::{Call, Query},
        respond, task_commands,
    },
};

/// One request examines at most this many records.
const MAX_SCANNED: usize = 10_000;
/// The parameters of [`Filter`].
const FILTERS: &[&str] = &["q", "status", "errors", "httpStatus", "cold", "minDuration", "cause"];

struct Filter {
    /// A part of the name, in lower case.
    text: Option<String>,
    statuses: Option<&'static [ActivationStatus]>,
    errors: Option<bool>,
    http_statuses: Option<HttpStatuses>,
    cold: Option<bool>,
    min_duration_ms: Option<u64>,
    cause: Option<Cause>,
}

/// An activation, and those that it has caused without being their `cause`.
struct Cause {
    id: ActivationId,
    /// If it is a fire, the activations of its rules. As in OpenWhisk, their records do not name the fire.
    of_rules: Vec<ActivationId>,
}

/// One status such as `503`, or a class such as `5xx`.
struct HttpStatuses(RangeInclusive<u16>);

/// 200 newest start first · 400 · 403 not the caller's · 503.
pub(crate) async fn get(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let paging = call.query.paging(&call.state, "activations")?;
    if paging.count || paging.skip > 0 {
        return Err(ApiError::bad_request("A search supports neither `count` nor `skip`; page with `cursor`."));
    }
    let (mut filter, shard) = (Filter::parse(&call.query)?, call.state.groups.shard_of(&namespace));
    let after = call.query.parsed("cursor", "the `next` of an earlier response")?;
    let mut which = activation_query(&call.query)?;
    if let Some(cause) = &mut filter.cause {
        let record = call.limit_read(Some(shard), call.state.activations.get(&namespace, cause.id)).await?;
        cause.of_rules = record.as_ref().map(activations_of_rules).unwrap_or_default();
        let of_rules_ms = call.limit_read(Some(shard), last_start(call, &namespace, &cause.of_rules)).await?;
        let starts = match record.as_ref().filter(|record| has_run_code(record)) {
            // Its calls can start at any later time, so they are found by their index.
            Some(caller) => {
                which.name.get_or_insert_with(|| called_by::filter_name(caller.activation_id));
                caller.start_ms.saturating_sub(MAX_OFFSET_MS)..=u64::MAX
            }
            None => cause.period(record.as_ref(), of_rules_ms),
        };
        which.since_ms = which.since_ms.max(Some(*starts.start()));
        which.upto_ms = Some(which.upto_ms.unwrap_or(u64::MAX).min(*starts.end()));
    }
    let mut scan = Scan::new(namespace, which, after);

    let (mut found, mut scanned, mut last) = (Vec::new(), 0, None);
    // Without a selective filter, the first page is the only one.
    let mut page_size = paging.limit + 1;
    let has_more = 'scan: loop {
        let page = scan.next_page(&call.state.activations, page_size);
        for record in call.limit_read(Some(shard), page).await? {
            if found.len() == paging.limit || scanned == MAX_SCANNED {
                break 'scan true;
            }
            (scanned, last) = (scanned + 1, Some(Cursor::of(&record)));
            if filter.matches(&record) {
                found.push(with_http_status(record));
            }
        }
        if scan.is_finished() {
            break false;
        }
        page_size = PAGE_RECORDS.min(4 * page_size);
    };
    task_commands::hide_in_records(call.access.role, &mut found);
    Ok(respond::ok(&ActivationPage {
        activations: found.iter().map(ActivationSummary).collect(),
        next: last.filter(|_| has_more).map(|cursor| cursor.to_string()),
        scanned,
        scanned_since: last.map(Cursor::start_ms),
        filters: Some(FILTERS.iter().map(|name| (*name).to_owned()).collect()),
    }))
}

/// The records of apps from before 0.6.0 have their status only in another annotation.
fn with_http_status(mut record: Activation) -> Activation {
    if let Some(status) = http_status(&record).filter(|_| record.annotations.get(HTTP_STATUS).is_none()) {
        record.annotations.set(HTTP_STATUS, u64::from(status));
    }
    record
}

fn is_flow(record: &Activation) -> bool {
    record.annotations.get("kind").is_some_and(|it| it.as_str() == r#""sequence""#)
}

/// False for a fire, a flow and a map.
fn has_run_code(record: &Activation) -> bool {
    record.end_ms.is_some() && !is_flow(record) && !protocol::map::is_map(record.activation_id)
}

/// Only the record of a trigger has no end. The log of any other can hold whatever its action has printed.
fn activations_of_rules(record: &Activation) -> Vec<ActivationId> {
    let logs = if record.end_ms.is_none() { &record.logs[..] } else { &[] };
    rule_log::read(logs).filter_map(|line| line.activation_id).collect()
}

/// The latest start among the records of `ids` and of their later attempts, which can wait for any time. It is unbounded if
/// a missing record hides the next attempt.
async fn last_start(call: &Call, namespace: &EntityName, ids: &[ActivationId]) -> Result<u64, ApiError> {
    let (mut unread, mut last_ms) = (ids.to_vec(), 0);
    while let Some(id) = unread.pop() {
        match call.state.activations.outcome(namespace, id).await? {
            Outcome::Ended(record) => {
                last_ms = record.start_ms.max(last_ms);
                unread.extend(record.annotations.get(NEXT_ATTEMPT).and_then(|next| next.read::<ActivationId>().ok()));
            }
            Outcome::Pending => {}
            Outcome::Unrecorded => return Ok(u64::MAX),
        }
    }
    Ok(last_ms)
}

impl Cause {
    /// When what this has caused can have started, by the clock of any node. `record` is the cause's own, and
    /// `of_rules_ms` is the [`last_start`] of its rules' activations.
    fn period(&self, record: Option<&Activation>, of_rules_ms: u64) -> RangeInclusive<u64> {
        let flow = record.filter(|record| is_flow(record));
        // The log of a flow has the IDs of its steps, which other nodes may have created.
        let steps = flow.into_iter().flat_map(|flow| &flow.logs).filter_map(|line| line.parse::<ActivationId>().ok());
        let times: Vec<u64> = steps.chain([self.id]).map(|id| id.unix_ms()).collect();
        let first_ms = times.iter().copied().chain(record.map(|record| record.start_ms)).min().unwrap_or(0);
        let end_ms = record.map_or(u64::MAX, |record| record.end_ms.unwrap_or(of_rules_ms));
        let last_ms = times.into_iter().fold(end_ms, u64::max);
        first_ms.saturating_sub(MAX_OFFSET_MS)..=last_ms.saturating_add(MAX_OFFSET_MS)
    }

    fn has_caused(&self, record: &Activation) -> bool {
        let first_attempt = record.annotations.get(RETRY_OF).and_then(|id| id.read().ok());
        record.cause == Some(self.id)
            || called_by::of(record) == Some(self.id)
            || self.of_rules.contains(&first_attempt.unwrap_or(record.activation_id))
    }
}

impl FromStr for HttpStatuses {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let text = text.to_ascii_lowercase();
        let bound = |digits| text.replace("xx", digits).parse().map_err(drop);
        match text.as_bytes() {
            [b'1'..=b'5', _, _] => Ok(Self(bound("00")?..=bound("99")?)),
            _ => Err(()),
        }
    }
}

impl Filter {
    fn parse(query: &Query) -> Result<Self, ApiError> {
        use ActivationStatus::{ApplicationError, DeveloperError, Success, WhiskError};
        const EXPECTED: &str = "it must be success, failure, application_error, developer_error or internal_error";
        let statuses: Option<&'static [ActivationStatus]> = match query.get("status") {
            None => None,
            Some("success") => Some(&[Success]),
            Some("failure") => Some(&[ApplicationError, DeveloperError, WhiskError]),
            Some("application_error") => Some(&[ApplicationError]),
            Some("developer_error") => Some(&[DeveloperError]),
            Some("internal_error") => Some(&[WhiskError]),
            Some(_) => return Err(ApiError::query("status", EXPECTED)),
        };
        let boolean = |name| query.get(name).map(|_| query.boolean(name, false)).transpose();
        Ok(Self {
            text: query.get("q").map(str::to_lowercase),
            statuses,
            errors: boolean("errors")?,
            http_statuses: query.parsed("httpStatus", "a status such as 503, or a class such as 5xx")?,
            cold: boolean("cold")?,
            min_duration_ms: query.parsed("minDuration", "a number of milliseconds")?,
            cause: query.parsed("cause", "an activation ID")?.map(|id| Cause { id, of_rules: Vec::new() }),
        })
    }

    fn matches(&self, record: &Activation) -> bool {
        let is_among = |wanted: &HttpStatuses| http_status(record).is_some_and(|status| wanted.0.contains(&status));
        self.statuses.is_none_or(|statuses| statuses.contains(&record.response.status))
            && self.errors.is_none_or(|errors| errors == is_error(record))
            && self.http_statuses.as_ref().is_none_or(is_among)
            && self.cold.is_none_or(|cold| cold == record.annotations.get("initTime").is_some())
            && record.duration_ms >= self.min_duration_ms
            && self.cause.as_ref().is_none_or(|cause| cause.has_caused(record))
            && self.text.as_deref().is_none_or(|text| record.filter_name.to_lowercase().contains(text))
    }
}
