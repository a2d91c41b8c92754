//! `…/activations`: records, read only, of the caller's own namespace.

use actix_web::{HttpResponse, web::Bytes};
use futures_util::{Stream, StreamExt, future, stream};
use protocol::{
    ActivationId, EntityName, ErrorCode,
    activation::{ActivationDocument, ActivationSummary, ResponseDocument},
    messages,
    peer::leader::Which,
};
use serde::Serialize;

use crate::api::request::{
    error::ApiError,
    extract::{Call, Query},
    large,
    respond::{self, json_error},
    task_commands, unfinished, visible,
};

const COLLECTION: &str = "activations";

/// The requested part of a record.
#[derive(Debug, Clone, Copy)]
pub enum Part {
    Record,
    Logs,
    Result,
}

/// `GET …/activations?name=&since=&upto=&docs=`: 200 list or count, newest start first · 400 · 403.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let paging = call.query.paging(&call.state, COLLECTION)?;
    let docs = call.query.boolean("docs", false)?;
    let query = activation_query(&call.query)?;
    if paging.count {
        if docs {
            return Err(ApiError::bad_request(messages::DOCS_WITH_COUNT));
        }
        let total = call.state.activations.count(&namespace, query).await?;
        return Ok(respond::count(COLLECTION, paging.counted(total)));
    }
    let mut found = call.state.activations.summaries(&namespace, query, paging.skip, paging.limit).await?;
    if docs {
        let ids: Vec<_> = found.iter().map(|record| record.activation_id).collect();
        let shard = call.state.groups.shard_of(&namespace);
        return large::in_pieces(call, Some(shard), || documents(call, &namespace, &ids)).await;
    }
    task_commands::hide_in_records(call.access.role, &mut found);
    Ok(respond::ok(&found.iter().map(ActivationSummary).collect::<Vec<_>>()))
}

/// The array of whole records, one in memory at a time: with their logs and results 200 of them can be gigabytes.
fn documents(
    call: &Call,
    namespace: &EntityName,
    ids: &[ActivationId],
) -> impl Stream<Item = Result<Bytes, ApiError>> + 'static {
    let (activations, namespace, role) = (call.state.activations.clone(), namespace.clone(), call.access.role);
    let records = stream::iter(ids.to_vec()).then(move |id| {
        let (activations, namespace) = (activations.clone(), namespace.clone());
        async move {
            let mut found = activations.get(&namespace, id).await;
            task_commands::hide_in_records(role, found.iter_mut().flatten());
            found
        }
    });
    let mut separator = "";
    let items = records.filter_map(move |record| {
        let item = match record {
            // The record expired after the ids were read.
            Ok(None) => None,
            Ok(Some(record)) => Some(
                serde_json::to_string(&ActivationDocument(&visible::record(role, &record)))
                    .map(|json| Bytes::from(format!("{}{json}", std::mem::replace(&mut separator, ","))))
                    .map_err(json_error),
            ),
            Err(error) => Some(Err(error.into())),
        };
        future::ready(item)
    });
    large::piece("[").chain(items).chain(large::piece("]"))
}

/// `GET …/activations/{id}[/logs|/result]`: 200 · 400 no id · 403 not the caller's · 404 not there, or not yet.
pub async fn get(call: &Call, namespace: EntityName, id: &str, part: Part) -> Result<HttpResponse, ApiError> {
    let id: ActivationId = id.parse().map_err(|error| ApiError::bad_request(format!("{error}")))?;
    call.must_own(&namespace, format_args!("{namespace}/{id}"))?;
    match Box::pin(read(call, &namespace, id, part)).await {
        Err(error) if error.code() == ErrorCode::NotFound => {}
        outcome => return outcome,
    }
    if let Some(response) = Box::pin(unfinished::answer(call, &namespace, id)).await? {
        return Ok(response);
    }
    // It may have ended since the first read.
    Box::pin(read(call, &namespace, id, part)).await
}

async fn read(call: &Call, namespace: &EntityName, id: ActivationId, part: Part) -> Result<HttpResponse, ApiError> {
    #[derive(Serialize)]
    struct Logs<'a> {
        logs: &'a [String],
    }
    large::whole(call, call.state.groups.shard_of(namespace), async || {
        let mut record = call.state.activations.get(namespace, id).await?.ok_or_else(ApiError::missing)?;
        task_commands::hide_in_records(call.access.role, [&mut record]);
        let record = visible::record(call.access.role, &record);
        let json = match part {
            Part::Record => serde_json::to_string(&ActivationDocument(&record)),
            Part::Logs => serde_json::to_string(&Logs { logs: &record.logs }),
            Part::Result => serde_json::to_string(&ResponseDocument::from(&record.response)),
        };
        json.map_err(json_error)
    })
    .await
}

pub(crate) fn activation_query(query: &Query) -> Result<Which, ApiError> {
    let name = match query.get("name").filter(|name| !name.trim().is_empty()) {
        None => None,
        Some(name) => {
            // As in all paths, empty parts do not count.
            let parts: Vec<&str> = name.split('/').filter(|part| !part.is_empty()).collect();
            if !(1..=2).contains(&parts.len()) || parts.iter().any(|part| EntityName::new(part).is_err()) {
                return Err(ApiError::query("name", messages::activation_name_malformed(name)));
            }
            Some(parts.join("/"))
        }
    };
    let time = |key: &str| -> Result<Option<u64>, ApiError> {
        let Some(value) = query.get(key) else { return Ok(None) };
        let time: i64 = value.parse().map_err(|_| ApiError::query(key, messages::epoch_malformed(value)))?;
        // Nothing started before the epoch.
        Ok(Some(u64::try_from(time).unwrap_or(0)))
    };
    Ok(Which { name, since_ms: time("since")?, upto_ms: time("upto")? })
}
