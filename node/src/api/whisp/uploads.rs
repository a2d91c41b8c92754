//! `…/uploads`: the chunks of a namespace's large files. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::{
    ByteSize, EntityName,
    large_file::{CHUNK_SIZE, ChunkHash, ChunkList, MissingChunks},
};
use whisp_entities::uploads::Uploads;
use whisp_public_api::bodies::builds::UnusedUploads;

use crate::api::request::{body::Body, error::ApiError, extract::Call, respond};

const MAX_CHUNK: ByteSize = ByteSize(CHUNK_SIZE as u64);
const MAX_LIST: ByteSize = ByteSize::mib(1);

/// `GET`: 200 the unused uploads.
pub async fn unused(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    let unused = own(call, &namespace)?.unused().await?.0;
    let bytes: u64 = unused.values().map(|chunk| chunk.size).sum();
    Ok(respond::ok(&UnusedUploads { chunk_size: CHUNK_SIZE, chunks: unused.len(), bytes }))
}

/// `POST {"chunks"}`: 200 the missing ones · 400 · 413.
pub async fn missing(call: &Call, namespace: EntityName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let uploads = own(call, &namespace)?;
    let list = body.json(&namespace, MAX_LIST).await?;
    let decoded = list.decode(|list| serde_json::from_str::<ChunkList>(list.text()?).map_err(ApiError::malformed));
    let (list, _permit) = decoded.await?;
    Ok(respond::ok(&MissingChunks { missing: uploads.missing(list.chunks).await? }))
}

/// `DELETE`: 204.
pub async fn discard(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    own(call, &namespace)?.discard_unused().await?;
    Ok(HttpResponse::NoContent().finish())
}

/// `PUT /{sha256}`: 204 · 400 other content · 403 quota · 413 · 503 low disk.
pub async fn put(call: &Call, namespace: EntityName, hash: &str, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let (uploads, hash) = (own(call, &namespace)?, parse_hash(hash)?);
    let chunk = body.decoded(&namespace, MAX_CHUNK).await?;
    uploads.put(hash, chunk.bytes.clone()).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// `GET /{sha256}`: 200 · 404.
pub async fn get(call: &Call, namespace: EntityName, hash: &str) -> Result<HttpResponse, ApiError> {
    let (uploads, hash) = (own(call, &namespace)?, parse_hash(hash)?);
    let permit = call.bodies.reserve(&namespace, MAX_CHUNK.bytes()).await?;
    let chunk = respond::in_pieces(uploads.get(hash).await?, permit);
    let mut response = HttpResponse::Ok();
    response.content_type("application/octet-stream").insert_header(("x-content-type-options", "nosniff"));
    Ok(response.body(chunk))
}

/// Every route answers 403 for another namespace.
fn own(call: &Call, namespace: &EntityName) -> Result<Uploads, ApiError> {
    call.must_own(namespace, namespace)?;
    Ok(Uploads::new(&call.state.entities, namespace))
}

fn parse_hash(text: &str) -> Result<ChunkHash, ApiError> {
    text.parse::<ChunkHash>().map_err(|cause| ApiError::bad_request(format!("The path is invalid: {cause}.")))
}
