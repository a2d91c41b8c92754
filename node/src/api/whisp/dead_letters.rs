//! `…/dead-letters`: work that has used up its retries. Not in OpenWhisk.
//!
//! Every route answers 403 for another namespace and 503 without a leader.

use actix_web::{HttpResponse, web::Bytes};
use futures_util::{Stream, StreamExt, stream};
use protocol::{
    ActivationId, EntityName, ErrorCode, messages,
    retry::{DeadLetterQuery, PageStart},
};
use whisp_invoke::RedriveError;
use whisp_public_api::bodies::dead_letters::{DeadLetterCount, PurgedDeadLetters};
use whisp_records::activations::dead_letters::{DeadLetters, PAGE, document};

use crate::api::{
    openwhisk::invoke,
    request::{
        error::ApiError,
        extract::Call,
        large,
        respond::{self, json_error},
    },
};

/// Lists leave out payloads whose stored size is larger.
const LISTED_PAYLOAD_BYTES: u64 = 8 << 10;

/// `DELETE`: 200.
pub async fn purge_all(call: &Call, namespace: &EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(namespace, namespace)?;
    let purged = letters(call).purge_all(namespace, &call.caller.subject).await?;
    Ok(respond::ok(&PurgedDeadLetters { purged }))
}

fn letters(call: &Call) -> &DeadLetters {
    call.state.invoker.dead_letters()
}

/// `GET ?after=&limit=&count=&orderingKeys=`: 200 the list, oldest first and whole by default, or its size and limit · 400.
pub async fn list(call: &Call, namespace: &EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(namespace, namespace)?;
    let start = match call.query.get("after") {
        Some(id) => PageStart::After(id.parse::<ActivationId>().map_err(|error| ApiError::query("after", error))?),
        None => PageStart::First,
    };
    let limit = match call.query.get("limit").map(str::parse::<u32>) {
        None | Some(Ok(0)) => u32::MAX,
        Some(Ok(limit)) => limit,
        Some(Err(_)) => return Err(ApiError::query("limit", "must be a whole number, or 0 for all")),
    };
    if call.query.boolean("count", false)? {
        let (size, limit) = (letters(call).size(namespace).await?, letters(call).limit());
        return Ok(respond::ok(&DeadLetterCount {
            count: size.count,
            bytes: size.bytes,
            max_count: limit.count,
            max_bytes: limit.bytes,
            full: size.reaches(&limit),
        }));
    }
    let query = DeadLetterQuery { namespace: namespace.clone(), start, limit, max_payload_bytes: LISTED_PAYLOAD_BYTES };
    let shard = call.state.groups.shard_of(namespace);
    let with_keys = call.query.boolean("orderingKeys", false)?;
    large::in_pieces(call, Some(shard), || documents(letters(call).clone(), query.clone(), with_keys)).await
}

/// The JSON array of the letters that `query` selects, with one page in memory at a time.
fn documents(
    letters: DeadLetters,
    query: DeadLetterQuery,
    with_keys: bool,
) -> impl Stream<Item = Result<Bytes, ApiError>> + 'static {
    let pages = stream::try_unfold((letters, query, ""), move |(letters, mut query, mut separator)| async move {
        if query.limit == 0 {
            return Ok::<_, ApiError>(None);
        }
        let page = letters.page(DeadLetterQuery { limit: query.limit.min(PAGE), ..query.clone() }).await?.letters;
        let mut text = String::new();
        for (letter, payload) in &page {
            text += std::mem::replace(&mut separator, ",");
            let document = document(letter, payload.as_ref(), with_keys);
            text += &serde_json::to_string(&document).map_err(json_error)?;
            query.start = PageStart::After(letter.id);
        }
        query.limit = if page.len() < PAGE as usize { 0 } else { query.limit - PAGE };
        Ok((!page.is_empty()).then(|| (Bytes::from(text), (letters, query, separator))))
    });
    large::piece("[").chain(pages).chain(large::piece("]"))
}

/// `GET /{id}`: 200 with the payload, whatever its size · 400 · 404.
pub async fn get(call: &Call, namespace: &EntityName, id: &str) -> Result<HttpResponse, ApiError> {
    let id = call.own_activation(namespace, id)?;
    large::whole(call, call.state.groups.shard_of(namespace), async || {
        let (letter, payload) = letters(call).get(namespace, id).await?.ok_or_else(ApiError::missing)?;
        serde_json::to_string(&document(&letter, Some(&payload), false)).map_err(json_error)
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
