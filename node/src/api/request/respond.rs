//! JSON and headers of responses.

use std::io;

use actix_web::{
    HttpRequest, HttpResponse,
    body::{BodySize, MessageBody, SizedStream},
    http::{
        ConnectionType, StatusCode, Version,
        header::{
            ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_TYPE,
            HeaderName, HeaderValue, UPGRADE, WWW_AUTHENTICATE,
        },
    },
    web::Bytes,
};
use futures_util::{Stream, stream};
use protocol::{ActivationId, ErrorCode, TransactionId, error::ErrorBody};
use serde::Serialize;
use whisp_cluster::raft::Freshness;

use super::{error::ApiError, extract::new_transaction_id};
use crate::api::transport::{connection::OpenRequest, headers::has_token};

/// No charset: wskdeploy does not recognize one in lower case.
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=UTF-8");
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
pub const ACTIVATION_ID: HeaderName = HeaderName::from_static("x-openwhisk-activation-id");

/// Set when the node could not reach a leader and may have used an outdated revision.
pub const STALE: HeaderName = HeaderName::from_static("x-whisp-stale");

pub const ALLOW_HEADERS: HeaderValue =
    HeaderValue::from_static("Authorization, Origin, X-Requested-With, Content-Type, Accept, User-Agent");
const API_METHODS: HeaderValue = HeaderValue::from_static("GET, DELETE, POST, PUT, HEAD");
const ROOT_METHODS: HeaderValue = HeaderValue::from_static("OPTIONS, GET, POST");

/// Tells the caller if what it got may be out of date.
pub fn with_freshness(
    response: Result<HttpResponse, ApiError>,
    freshness: Freshness,
) -> Result<HttpResponse, ApiError> {
    let mut response = response?;
    mark_if_stale(&mut response, freshness);
    Ok(response)
}

pub fn mark_if_stale(response: &mut HttpResponse, freshness: Freshness) {
    if freshness == Freshness::Stale {
        response.headers_mut().insert(STALE, HeaderValue::from_static("true"));
    }
}

/// `value` as compact JSON.
pub fn json<T: Serialize + ?Sized>(status: StatusCode, value: &T) -> HttpResponse {
    match serde_json::to_string(value) {
        Ok(text) => json_text(status, text),
        Err(error) => json_error(error).respond(&new_transaction_id()),
    }
}

/// The extension that marks a response as the node's own error.
pub struct ErrorText(pub String);

/// OpenWhisk's error body.
pub fn error(status: StatusCode, text: &str, transaction: &TransactionId) -> HttpResponse {
    let mut response = json(status, &ErrorBody { error: text, code: transaction });
    response.extensions_mut().insert(ErrorText(text.to_owned()));
    response
}

/// Reports a serialization failure. Only invalid stored JSON can cause one, which should never exist.
pub fn json_error(error: serde_json::Error) -> ApiError {
    tracing::error!(%error, "failed to serialize response as JSON");
    ApiError::default_of(ErrorCode::Internal)
}

/// A text that is JSON already.
pub fn json_text(status: StatusCode, text: impl MessageBody + 'static) -> HttpResponse {
    let mut response = HttpResponse::with_body(status, text).map_into_boxed_body();
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// A large JSON text, in pieces. `held` is dropped when the last was sent, or the client is gone.
pub fn large_json<H: 'static>(text: String, held: H) -> HttpResponse {
    json_text(StatusCode::OK, in_pieces(text.into(), held))
}

/// The body of [`large_json`], for any bytes.
pub fn in_pieces<H: 'static>(bytes: Bytes, held: H) -> impl MessageBody {
    const PIECE: usize = 64 << 10;
    let length = bytes.len() as u64;
    let pieces = stream::unfold((bytes, held), |(mut rest, held)| async move {
        let piece = rest.split_to(rest.len().min(PIECE));
        (!piece.is_empty()).then_some((Ok::<_, io::Error>(piece), (rest, held)))
    });
    SizedStream::new(length, pieces)
}

pub fn ok<T: Serialize + ?Sized>(value: &T) -> HttpResponse {
    json(StatusCode::OK, value)
}

/// Streams JSON. An error aborts the connection, so that the client detects the truncation.
pub fn stream(json: impl Stream<Item = Result<Bytes, io::Error>> + 'static) -> HttpResponse {
    let mut response = HttpResponse::Ok().streaming(json);
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// What actix-http can do on the connection of a request. It does not make the response's head say so.
#[derive(Clone, Copy)]
pub struct ConnectionAbilities {
    can_chunk: bool,
    can_stay_open: bool,
}

impl ConnectionAbilities {
    pub fn of(request: &HttpRequest) -> Self {
        let is_handshake = has_token(request.headers(), UPGRADE, "websocket");
        Self {
            can_chunk: !is_handshake && request.version() >= Version::HTTP_11,
            can_stay_open: !is_handshake && request.head().connection_type() != ConnectionType::Upgrade,
        }
    }

    /// Announces that the connection will close. Without chunks, that also ends a body that has no length.
    pub fn apply(self, response: &mut HttpResponse, request: Option<&OpenRequest>) {
        if !self.can_chunk && response.body().size() == BodySize::Stream {
            request.into_iter().for_each(OpenRequest::set_unframed);
            response.head_mut().no_chunking(true);
            response.head_mut().set_connection_type(ConnectionType::Close);
        }
        if !self.can_stay_open && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.head_mut().set_connection_type(ConnectionType::Close);
        }
    }
}

/// Gives an unregistered status the name of its class as its reason phrase. actix-http takes only static phrases.
pub fn name_status(response: &mut HttpResponse) {
    if response.status().canonical_reason().is_none() {
        response.head_mut().reason = Some(match response.status().as_u16() / 100 {
            2 => "Successful",
            3 => "Redirection",
            4 => "Client Error",
            5 => "Server Error",
            _ => "",
        });
    }
}

pub fn text(text: &'static str) -> HttpResponse {
    let mut response = HttpResponse::with_body(StatusCode::OK, text).map_into_boxed_body();
    response.headers_mut().insert(CONTENT_TYPE, TEXT);
    response
}

/// Text of another kind, such as metrics.
pub fn with_type(content_type: &'static str, text: String) -> HttpResponse {
    let mut response = HttpResponse::with_body(StatusCode::OK, text).map_into_boxed_body();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// `{"actions":7}`
pub fn count(collection: &str, count: u64) -> HttpResponse {
    ok(&std::collections::BTreeMap::from([(collection, count)]))
}

pub fn name_activation(response: &mut HttpResponse, id: &ActivationId) {
    if let Ok(value) = HeaderValue::try_from(id.to_string()) {
        response.headers_mut().insert(ACTIVATION_ID, value);
    }
}

/// Adds the `WWW-Authenticate` header that a 401 requires.
pub fn challenge(response: &mut HttpResponse) {
    const BASIC: HeaderValue = HeaderValue::from_static(r#"Basic realm="OpenWhisk secure realm",charset=UTF-8"#);
    response.headers_mut().insert(WWW_AUTHENTICATE, BASIC);
}

pub fn name_request(response: &mut HttpResponse, transaction: &TransactionId) {
    // A transaction id is made of letters and digits or came in a header.
    if let Ok(id) = HeaderValue::try_from(&*transaction.0) {
        response.headers_mut().insert(REQUEST_ID, id);
    }
}

/// Adds the headers common to all responses except those of web actions.
pub fn finish(response: &mut HttpResponse, transaction: &TransactionId, under_api: bool) {
    name_request(response, transaction);
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, ALLOW_HEADERS);
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, if under_api { API_METHODS } else { ROOT_METHODS });
}

/// A document as a read shows it. It differs only if a purge has ended one of its references.
#[derive(serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WithPurged<T> {
    #[serde(flatten)]
    pub document: T,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub purged_namespaces: Vec<String>,
}
