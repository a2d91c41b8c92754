//! Serves the embedded files, which are stored compressed.

use std::io::{self, Read};

use actix_web::{
    HttpMessage, HttpRequest, HttpResponse,
    http::{
        StatusCode,
        header::{
            AcceptEncoding, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, Encoding,
            IF_NONE_MATCH, VARY,
        },
    },
    web::Bytes,
};
use flate2::bufread::GzDecoder;
use futures_util::{Stream, stream};
use whisp_dashboard::File;

use super::headers::PAGE_POLICY;
use crate::api::request::error::ApiError;

/// 200 · 304 the client has it · 404.
pub(super) fn get(request: &HttpRequest, path: &str) -> Result<HttpResponse, ApiError> {
    let file = whisp_dashboard::file(path).ok_or_else(ApiError::no_route)?;
    let caching = if file.is_immutable() { "public, max-age=31536000, immutable" } else { "no-cache" };
    let mut response = HttpResponse::Ok();
    response.insert_header((CACHE_CONTROL, caching)).insert_header((ETAG, file.etag));
    // A 304 needs the policy too: its headers replace the cached ones.
    response.insert_header((VARY, "Accept-Encoding")).insert_header((CONTENT_SECURITY_POLICY, PAGE_POLICY));
    if is_cached(request, file) {
        return Ok(response.status(StatusCode::NOT_MODIFIED).finish());
    }
    response.insert_header((CONTENT_TYPE, file.content_type));
    if accepts_gzip(request) {
        return Ok(response.insert_header((CONTENT_ENCODING, "gzip")).body(file.gzip));
    }
    Ok(response.streaming(inflated(file)))
}

fn is_cached(request: &HttpRequest, file: &File) -> bool {
    let lines = request.headers().get_all(IF_NONE_MATCH).filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|tag| tag.trim() == file.etag)
}

fn accepts_gzip(request: &HttpRequest) -> bool {
    let supported = [Encoding::gzip(), Encoding::identity()];
    let chosen = request.get_header::<AcceptEncoding>().and_then(|accepted| accepted.negotiate(supported.iter()));
    chosen == Some(Encoding::gzip())
}

/// Inflates one chunk at a time, so that clients without credentials cannot make the node hold a copy each.
fn inflated(file: &File) -> impl Stream<Item = io::Result<Bytes>> + use<> {
    const CHUNK_BYTES: u64 = 16 << 10;
    stream::try_unfold(GzDecoder::new(file.gzip), |mut decoder| async move {
        let mut chunk = Vec::new();
        decoder.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;
        Ok((!chunk.is_empty()).then(|| (Bytes::from(chunk), decoder)))
    })
}
