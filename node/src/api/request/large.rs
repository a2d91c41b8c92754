//! Potentially large responses. Many slow clients may request them at once, so each holds a permit from the body budget
//! while it is in memory.

use std::{collections::VecDeque, future, io};

use actix_web::{
    HttpResponse,
    http::StatusCode,
    web::{Bytes, BytesMut},
};
use futures_util::{Stream, StreamExt, stream};
use protocol::{ByteSize, EntityName, FullyQualifiedName, ShardId, entity::Entity};
use whisp_entities::Entities;

use super::{
    body::LARGE,
    error::ApiError,
    extract::Call,
    respond::{self, json_error},
    visible,
};

/// Memory reserved for one chunk of a streamed response: a record with its logs, or an entity.
const PIECE: ByteSize = ByteSize::mib(12);

/// Responds with the JSON that `read` returns for a record in `shard`. A large result is discarded and read again after
/// reserving memory.
///
/// # Errors
/// `read` failed, or the wait for memory timed out (503).
pub async fn whole(
    call: &Call,
    shard: ShardId,
    read: impl AsyncFn() -> Result<String, ApiError>,
) -> Result<HttpResponse, ApiError> {
    let first = async {
        let text = read().await?;
        Ok::<_, ApiError>(if text.len() <= LARGE { Ok(text) } else { Err(text.len() as u64) })
    };
    let size = match call.limit_read(Some(shard), first).await? {
        Ok(text) => return Ok(respond::json_text(StatusCode::OK, text)),
        Err(size) => size,
    };
    let permit = call.bodies.reserve(&call.caller.namespace, size).await?;
    Ok(respond::large_json(read().await?, permit))
}

/// Responds with the JSON stream from `make`, which must restart on each call. Short output is sent whole; longer
/// output is streamed with backpressure. `shard` is the shard of the records read, or `None` for entities.
///
/// # Errors
/// Errors before the response starts. Later ones abort the connection, so that the client detects the truncation.
pub async fn in_pieces<S>(call: &Call, shard: Option<ShardId>, make: impl Fn() -> S) -> Result<HttpResponse, ApiError>
where
    S: Stream<Item = Result<Bytes, ApiError>> + 'static,
{
    if let Some(text) = call.limit_read(shard, short(make())).await? {
        return Ok(respond::json_text(StatusCode::OK, text));
    }
    let permit = call.bodies.reserve(&call.caller.namespace, PIECE.bytes()).await?;
    let pieces = make().map(move |piece| {
        let _until_the_last = &permit;
        piece.map_err(|error| {
            tracing::error!(?error, "aborting streamed response");
            io::Error::other("failed to read the rest of the response")
        })
    });
    Ok(respond::stream(pieces))
}

/// Collects the stream, or returns `None` if it exceeds [`LARGE`].
async fn short(pieces: impl Stream<Item = Result<Bytes, ApiError>>) -> Result<Option<Bytes>, ApiError> {
    let mut pieces = std::pin::pin!(pieces);
    let mut text = BytesMut::new();
    while let Some(piece) = pieces.next().await {
        text.extend_from_slice(&piece?);
        if text.len() > LARGE {
            return Ok(None);
        }
    }
    Ok(Some(text.freeze()))
}

/// Renders an entity as a list item; `None` omits it.
pub type Item = fn(&Entity) -> serde_json::Result<Option<String>>;

/// Streams the named entities as a JSON array, reading them on demand.
pub fn entities(
    call: &Call,
    names: &[FullyQualifiedName],
    item: Item,
) -> impl Stream<Item = Result<Bytes, ApiError>> + 'static {
    let begin = Listing {
        entities: call.state.entities.clone(),
        caller: call.caller.namespace.clone(),
        names: names.iter().cloned().collect(),
        is_empty: true,
    };
    let role = call.access.role;
    let items = stream::try_unfold(begin, move |mut listing| async move {
        if listing.names.is_empty() {
            return Ok(None);
        }
        let (found, rest) = listing.entities.first_of(listing.names).await?;
        listing.names = rest;
        let mut text = String::new();
        for entity in &found {
            if let Some(json) = item(&visible::listed(role, &listing.caller, entity)).map_err(json_error)? {
                text.push_str(if listing.is_empty { "" } else { "," });
                text.push_str(&json);
                listing.is_empty = false;
            }
        }
        Ok(Some((Bytes::from(text), listing)))
    });
    piece("[").chain(items).chain(piece("]"))
}

struct Listing {
    entities: Entities,
    caller: EntityName,
    /// Names still to be read.
    names: VecDeque<FullyQualifiedName>,
    is_empty: bool,
}

/// A stream of one chunk.
pub fn piece(text: impl Into<Bytes>) -> impl Stream<Item = Result<Bytes, ApiError>> + 'static {
    stream::once(future::ready(Ok(text.into())))
}
