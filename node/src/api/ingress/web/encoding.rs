//! Compresses the response of a web action, by the rules for apps.

use actix_web::{
    HttpRequest, HttpResponse,
    body::{BodySize, BoxBody, MessageBody},
};

use crate::api::transport::{
    compression::{self, Coding},
    gzip::{self, BYTES_PER_TURN, GzipBody},
};

pub(super) fn compress(request: &HttpRequest, response: HttpResponse) -> HttpResponse {
    let (mut head, body) = response.into_parts();
    let size = match body.size() {
        BodySize::None => Some(0),
        BodySize::Sized(bytes) => Some(bytes),
        BodySize::Stream => None,
    };
    if compression::negotiate(request, &mut head, size) == Coding::Unchanged {
        return head.set_body(body);
    }
    // A larger body is compressed in turns with the thread's other connections.
    let small = if size.is_some_and(|size| size <= BYTES_PER_TURN as u64) { body.try_into_bytes() } else { Err(body) };
    head.set_body(match small {
        Ok(bytes) => BoxBody::new(gzip::compress(&bytes)),
        Err(body) => BoxBody::new(GzipBody::new(body)),
    })
}
