//! `…/dead-letters`: failed work that gets no further attempt. Not in OpenWhisk.
//!
//! Every route answers 403 for another namespace and 503 without a leader.

use std::sync::Arc;

use actix_web::{HttpResponse, web::Bytes};
use futures_util::{Stream, StreamExt, stream};
use protocol::{ActivationId, EntityName, ErrorCode, letter_share, messages, retry::PageStart};
use whisp_invoke::RedriveError;
use whisp_public_api::bodies::dead_letters::PurgedDeadLetters;
use whisp_records::activations::dead_letters::{DeadLetters, Listing, Selection};

use crate::api::{
    openwhisk::{activations::activation_query, invoke},
    request::{
        error::ApiError,
        extract::Call,
        large,
        respond::{self, json_error},
    },
};

const FILTERS: [&str; 4] = ["name", "since", "upto", "search"];

/// `DELETE ?name=&since=&upto=&search=`: 200 · 400.
pub async fn purge_all(call: &Call, namespace: &EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(namespace, namespace)?;
    // A mistyped filter must not purge every letter.
    if let Some(name) = call.query.names().find(|name| !FILTERS.contains(name)) {
        return Err(ApiError::bad_request(format!(
            "A purge takes no parameter `{name}`, only {}.",
            FILTERS.join(", ")
        )));
    }
    let purged = listing(call, namespace, selection(call)?).purge(&call.caller.subject).await?;
    Ok(respond::ok(&PurgedDeadLetters { purged }))
}

fn letters(call: &Call) -> &DeadLetters {
    call.state.invoker.dead_letters()
}

fn selection(call: &Call) -> Result<Selection, ApiError> {
    let is_blank = |name: &&str| FILTERS.contains(name) && call.query.get(name).is_none_or(|it| it.trim().is_empty());
    if let Some(name) = call.query.names().find(is_blank) {
        return Err(ApiError::query(name, "it must not be empty"));
    }
    let selection = Selection::new(activation_query(&call.query)?, call.query.get("search"));
    if !selection.is_all() {
        // Until then, the next request may reach a node that ignores the filters.
        call.state.groups.require_level(letter_share::LEVEL, "Filters of dead letters need")?;
    }
    Ok(selection)
}

fn listing(call: &Call, namespace: &EntityName, selection: Selection) -> Listing {
    Listing {
        letters: letters(call).clone(),
        keys: Arc::clone(&call.state.keys),
        namespace: namespace.clone(),
        selection,
        start: PageStart::First,
        remaining: u32::MAX,
        with_ordering_keys: false,
    }
}

/// `GET ?name=&since=&upto=&search=&after=&limit=&count=&orderingKeys=`: 200 the list, oldest first and whole by default, or
/// the size and limit of all letters · 400.
pub async fn list(call: &Call, namespace: &EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(namespace, namespace)?;
    let start = match call.query.get("after") {
        Some(id) => PageStart::After(id.parse::<ActivationId>().map_err(|error| ApiError::query("after", error))?),
        None => PageStart::First,
    };
    let remaining = match call.query.get("limit").map(str::parse::<u32>) {
        None | Some(Ok(0)) => u32::MAX,
        Some(Ok(limit)) => limit,
        Some(Err(_)) => return Err(ApiError::query("limit", "must be a whole number, or 0 for all")),
    };
    let selection = selection(call)?;
    if call.query.boolean("count", false)? {
        if !selection.is_all() {
            return Err(ApiError::query("count", "it counts all dead letters, and takes no filter"));
        }
        return Ok(respond::ok(&letters(call).count(namespace).await?));
    }
    let with_ordering_keys = call.query.boolean("orderingKeys", false)?;
    let listing = Listing { start, remaining, with_ordering_keys, ..listing(call, namespace, selection) };
    large::in_pieces(call, Some(call.state.groups.shard_of(namespace)), || documents(listing.clone())).await
}

/// The JSON array of `listing`, with one page in memory at a time.
fn documents(listing: Listing) -> impl Stream<Item = Result<Bytes, ApiError>> + 'static {
    let pages = stream::try_unfold((listing, ""), |(mut listing, mut separator)| async move {
        let mut text = String::new();
        for (_, document) in listing.next_page().await? {
            text += std::mem::replace(&mut separator, ",");
            text += &serde_json::to_string(&document).map_err(json_error)?;
        }
        Ok::<_, ApiError>((!text.is_empty()).then(|| (Bytes::from(text), (listing, separator))))
    });
    large::piece("[").chain(pages).chain(large::piece("]"))
}

/// `GET /{id}`: 200 with the payload, whatever its size · 400 · 404.
pub async fn get(call: &Call, namespace: &EntityName, id: &str) -> Result<HttpResponse, ApiError> {
    let id = call.own_activation(namespace, id)?;
    large::whole(call, call.state.groups.shard_of(namespace), async || {
        let document = listing(call, namespace, Selection::default()).whole(id).await?.ok_or_else(ApiError::missing)?;
        serde_json::to_string(&document).map_err(json_error)
    })
    .await
}

/// `DELETE /{id}`: 200 · 400 · 404.
pub async fn purge(call: &Call, namespace: &EntityName, id: &str) -> Result<HttpResponse, ApiError> {
    let id = call.own_activation(namespace, id)?;
    let existed = letters(call).purge(namespace, id, &call.caller.subject).await?;
    if existed { Ok(respond::ok(&PurgedDeadLetters { purged: 1 })) } else { Err(ApiError::missing()) }
}

/// `POST /{id}/redrive`: 202 · 400 · 403 the action is no longer shared · 404 · 409 the action is gone · 429.
pub async fn redrive(call: &Call, namespace: &EntityName, id: &str) -> Result<HttpResponse, ApiError> {
    let id = call.own_activation(namespace, id)?;
    if call.state.serving.is_draining() {
        return Err(ApiError::unavailable(messages::NODE_STOPS));
    }
    let _permit = call.state.invoker.throttle().admit_invocation(call.account()).await?;
    Ok(invoke::accepted(&call.state.invoker.redrive(&call.caller, id).await?))
}

impl From<RedriveError> for ApiError {
    fn from(error: RedriveError) -> Self {
        match error {
            RedriveError::Missing => Self::missing(),
            RedriveError::ActionGone(_) | RedriveError::VersionGone(_) => {
                Self::new(ErrorCode::Conflict, error.to_string())
            }
            RedriveError::Action(error) => error.into(),
            RedriveError::Refused(error) => error.into(),
            RedriveError::Shard(error) => error.into(),
        }
    }
}
