//! Gives an HTTP/2 request the form that it would have in HTTP/1.1, so that no handler needs to know the difference.
//!
//! h2 has already refused connection-specific headers, and fails a body that contradicts its `content-length`. h2 and
//! actix use different versions of the `http` crate.

use std::{borrow::Cow, net::SocketAddr};

use actix_http::{BoxedPayloadStream, Payload, Request};
use actix_web::{
    http::{
        Method, Uri, Version,
        header::{CONTENT_LENGTH, COOKIE, HOST, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING},
    },
    web::Bytes,
};
use http::request::Parts;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use protocol::ErrorCode;

use super::upload::RequestBody;
use crate::api::{
    request::error::ApiError,
    transport::framing::{MAX_HEAD, MAX_HEADERS},
};

/// Drops `:scheme`: the connection decides whether a request is secure.
///
/// # Errors
/// The head is malformed (400) or too large (431).
pub(super) fn convert(parts: Parts, body: Option<RequestBody>, peer: Option<SocketAddr>) -> Result<Request, ApiError> {
    let target = parts.uri.path_and_query().map(http::uri::PathAndQuery::as_str);
    // Any other target could name a second authority.
    let target = target.filter(|target| target.starts_with('/') || *target == "*");
    let target = target.ok_or_else(|| ApiError::bad_request("The request's :path must begin with '/'."))?;
    // actix's URI type takes only ASCII.
    let target = Cow::from(utf8_percent_encode(target, CONTROLS));

    let mut request = Request::new();
    let head = request.head_mut();
    head.method = Method::from_bytes(parts.method.as_str().as_bytes()).map_err(malformed)?;
    head.uri = Uri::try_from(&*target).map_err(malformed)?;
    head.version = Version::HTTP_2;
    head.peer_addr = peer;
    head.headers.insert(HOST, host(&parts)?);
    copy_headers(&parts.headers, &mut head.headers)?;
    check_size(&target, &head.headers)?;

    if let Some(body) = body {
        if !head.headers.contains_key(CONTENT_LENGTH) {
            head.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        let payload: BoxedPayloadStream = Box::pin(body);
        *request.payload() = Payload::Stream { payload };
    }
    Ok(request)
}

/// The one host that `:authority` and `host` name (RFC 9113, 8.3.1).
fn host(parts: &Parts) -> Result<HeaderValue, ApiError> {
    let authority = parts.uri.authority().map(|authority| authority.as_str().as_bytes());
    let headers = parts.headers.get_all(http::header::HOST).into_iter().map(http::HeaderValue::as_bytes);
    let mut hosts = authority.into_iter().chain(headers);
    let host = hosts.next().filter(|host| !host.contains(&b'@'));
    let host = host.filter(|host| hosts.all(|other| other.eq_ignore_ascii_case(host)));
    let host = host.ok_or_else(|| ApiError::bad_request("The request's :authority and Host must name one host."))?;
    HeaderValue::from_bytes(host).map_err(malformed)
}

/// Copies all but `host`, and joins the cookies, which clients split to compress them better (RFC 9113, 8.2.3).
fn copy_headers(from: &http::HeaderMap, to: &mut HeaderMap) -> Result<(), ApiError> {
    let mut cookies: Vec<&[u8]> = Vec::new();
    for (name, value) in from {
        let value = value.as_bytes().trim_ascii();
        match name.as_str() {
            "host" => {}
            "cookie" => cookies.push(value),
            name => {
                let name = HeaderName::from_bytes(name.as_bytes()).map_err(malformed)?;
                to.append(name, HeaderValue::from_bytes(value).map_err(malformed)?);
            }
        }
    }
    if !cookies.is_empty() {
        let joined = Bytes::from(cookies.join(&b"; "[..]));
        to.insert(COOKIE, HeaderValue::from_maybe_shared(joined).map_err(malformed)?);
    }
    Ok(())
}

fn check_size(target: &str, headers: &HeaderMap) -> Result<(), ApiError> {
    let lines = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + ": \r\n".len());
    if headers.len() > MAX_HEADERS || target.len() + lines.sum::<usize>() > MAX_HEAD {
        return Err(ApiError::default_of(ErrorCode::HeadTooLarge));
    }
    Ok(())
}

fn malformed<E>(_: E) -> ApiError {
    ApiError::default_of(ErrorCode::BadRequest)
}
