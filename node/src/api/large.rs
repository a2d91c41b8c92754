//! Answers that can be large, of which many may be asked for at once, by clients that then take their time: none is kept
//! in memory without room in the budget of large bodies.

use std::{collections::VecDeque, future, io};

use actix_web::{
    HttpResponse,
    http::StatusCode,
    web::{Bytes, BytesMut},
};
use futures_util::{Stream, StreamExt, stream};
use protocol::{ByteSize, FullyQualifiedName, ShardId, entity::Entity};

use super::{
    body::LARGE,
    error::ApiError,
    extract::Call,
    respond::{self, json_error},
};
use crate::entities::Entities;

/// Room for one piece of an answer that is made as it is sent: a record with all its logs, or an entity.
const PIECE: ByteSize = ByteSize::mib(12);

/// JSON of a record in `shard` that `read` gives, which is asked again once there is room for so much.
///
/// # Errors
/// Those of `read`; there was no room for too long (503).
pub async fn whole(
    call: &Call,
    shard: ShardId,
    read: impl AsyncFn() -> Result<String, ApiError>,
) -> Result<HttpResponse, ApiError> {
    let first = async {
        let text = read().await?;
        Ok::<_, ApiError>(if text.len() <= LARGE { Ok(text) } else { Err(text.len() as u64) })
    };
    let size = match call.bodies.look(Some(shard), first).await? {
        Ok(text) => return Ok(respond::json_text(StatusCode::OK, text)),
        Err(size) => size,
    };
    let room = call.bodies.reserve(&call.caller.namespace, size).await?;
    Ok(respond::large_json(read().await?, room))
}

/// JSON in pieces, from the start each time `make` is called. What is short goes as a whole; of anything else a piece is
/// made when the client has taken the one before. `shard`: where its records are; `None`: it is made of entities.
///
/// # Errors
/// What comes up before anything was sent. Later it breaks the connection, so that nobody takes a part for the whole.
pub async fn in_pieces<S>(call: &Call, shard: Option<ShardId>, make: impl Fn() -> S) -> Result<HttpResponse, ApiError>
where
    S: Stream<Item = Result<Bytes, ApiError>> + 'static,
{
    if let Some(text) = call.bodies.look(shard, short(make())).await? {
        return Ok(respond::json_text(StatusCode::OK, text));
    }
    let room = call.bodies.reserve(&call.caller.namespace, PIECE.bytes()).await?;
    let pieces = make().map(move |piece| {
        let _until_the_last = &room;
        piece.map_err(|error| {
            tracing::error!(?error, "aborting streamed response");
            io::Error::other("failed to read the rest of the response")
        })
    });
    Ok(respond::stream(pieces))
}

/// All of it, unless it is large.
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

/// How an entity is written in a list; `None`: it is not in it.
pub type Item = fn(&Entity) -> serde_json::Result<Option<String>>;

/// The array of what `names` stand for, read as it is needed.
pub fn entities(
    entities: &Entities,
    names: &[FullyQualifiedName],
    item: Item,
) -> impl Stream<Item = Result<Bytes, ApiError>> + 'static {
    let begin = Listing { entities: entities.clone(), names: names.iter().cloned().collect(), is_empty: true };
    let items = stream::try_unfold(begin, move |mut listing| async move {
        if listing.names.is_empty() {
            return Ok(None);
        }
        let (found, rest) = listing.entities.first_of(listing.names).await?;
        listing.names = rest;
        let mut text = String::new();
        for entity in &found {
            if let Some(json) = item(entity).map_err(json_error)? {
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
    /// Those that were not read.
    names: VecDeque<FullyQualifiedName>,
    is_empty: bool,
}

/// A text between others.
pub fn piece(text: impl Into<Bytes>) -> impl Stream<Item = Result<Bytes, ApiError>> + 'static {
    stream::once(future::ready(Ok(text.into())))
}
