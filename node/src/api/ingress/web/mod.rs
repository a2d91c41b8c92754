//! Web actions: `/api/v1/web/{namespace}/{package or default}/{action}[.extension][/path]`, callable without a key.
//!
//! [`answer`] runs the checks in OpenWhisk's order, which decides the status when several fail.
//!
//! - `url`: the action's name and the extension.
//! - `forwarded`: what the API gateway changes in a request.
//! - `target`: the owner, the action and its web annotations.
//! - `input`: the request as the action's arguments.
//! - `output`, `http_result`: the action's result as a response. `flaw`: why it is none.
//! - `responder`: decides that response once, for the visitor and for the record.
//! - `preflight`: what an `OPTIONS` request without credentials gets of that response.
//! - `stream`: a body that the action is still producing.
//! - `media`, `encoding`, `pretty`: content negotiation, compression and indented JSON.
//!
//! Source: apache/openwhisk `WebActions.scala`, `docs/webactions.md`.

mod encoding;
mod flaw;
mod forwarded;
mod http_result;
mod input;
mod media;
mod output;
mod preflight;
mod pretty;
mod responder;
mod stream;
mod target;
mod url;

use std::{sync::Arc, time::Duration};

use actix_web::{
    HttpRequest, HttpResponse,
    body::MessageBody,
    http::{
        Method, StatusCode,
        header::{
            ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
            ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ALLOW, CONTENT_LENGTH, HeaderValue,
            TRANSFER_ENCODING, WWW_AUTHENTICATE,
        },
    },
};
use protocol::{ActivationId, ByteSize, ErrorCode, TransactionId, call_stats::Refusals, error::ErrorBody, messages};
use whisp_entities::{
    arguments::{Arguments, ArgumentsError},
    auth::{AdmittedInput, Caller, Role},
};
use whisp_invoke::{
    Answered, Invocation, InvocationError, Invoked, large_payloads::MAX_ARGUMENTS, responder::WebRequest,
    stream::Opened, throttle::Permit,
};
use whisp_records::web::Rules;

pub(crate) use self::forwarded::Forwarded;
pub(crate) use self::responder::responder_for_peer;
pub(super) use self::target::SECRET_HEADER;
use self::{
    input::{Content, Input},
    output::OutputError,
    responder::WebResponder,
    stream::StreamedBody,
    target::Target,
    url::WebUrl,
};
use super::{closed, cookies};
use crate::api::{
    ApiState,
    request::{
        body::{Body, ReadBody},
        error::ApiError,
        extract, respond,
    },
    transport::proxies::client_address,
};

/// After this long without a result or a stream the caller gets 202 or 504, and the activation continues.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The methods that reach an action, in the order that OpenWhisk lists them.
const METHODS: &str = "OPTIONS, GET, DELETE, POST, PUT, HEAD, PATCH";
const NOT_READY: &str = "Response not yet ready.";

/// Handles a web request. `path` is the undecoded path after `/api/v1/web/`.
///
/// The action's response · 200 preflight · 202 still running · 400 bad request, action failure or invalid result ·
/// 401 `require-whisk-auth` · 403 closed, or private provider · 404 missing or not exported · 405 · 406 · 413 · 415 · 429 ·
/// 500 uncaught exception, and with `web-strict` any failure or invalid result · 503 · 504 still running, with `web-strict`.
pub async fn answer(
    request: &HttpRequest,
    path: &str,
    body: &mut Body,
    state: &ApiState,
    transaction: &TransactionId,
    received_ms: u64,
) -> HttpResponse {
    let call = WebCall { request, forwarded: None, state, transaction, received_ms };
    let mut response = call.serve(path, body).await.unwrap_or_else(|error| call.refusal(&error));
    cookies::confine(request, &mut response);
    respond::name_request(&mut response, transaction);
    response
}

/// Calls the web action behind a gateway operation. The gateway has passed the read barrier.
pub async fn forward(
    request: &HttpRequest,
    forwarded: &Forwarded<'_>,
    body: &mut Body,
    state: &ApiState,
    transaction: &TransactionId,
    received_ms: u64,
) -> HttpResponse {
    let call = WebCall { request, forwarded: Some(forwarded), state, transaction, received_ms };
    call.call(&forwarded.url(), body).await.unwrap_or_else(|error| call.refusal(&error))
}

/// A web request without its body. Errors that its methods return are sent without CORS headers, unless they are
/// [refusals](Self::refused).
struct WebCall<'a> {
    request: &'a HttpRequest,
    forwarded: Option<&'a Forwarded<'a>>,
    state: &'a ApiState,
    transaction: &'a TransactionId,
    received_ms: u64,
}

impl WebCall<'_> {
    async fn serve(&self, path: &str, body: &mut Body) -> Result<HttpResponse, ApiError> {
        let freshness = match self.state.serving.is_draining() {
            true => Err(ApiError::unavailable(messages::NODE_STOPS)),
            false => self.state.groups.fresh(self.state.isolated_serving).await.map_err(ApiError::from),
        };
        let freshness = match freshness {
            Ok(freshness) => freshness,
            Err(error) => return Box::pin(self.refuse_early(path, error)).await,
        };
        let url = WebUrl::parse(path).ok_or_else(ApiError::no_route)?;
        if !METHODS.split(", ").any(|method| method == self.request.method().as_str()) {
            return Ok(self.method_not_allowed());
        }
        let mut response = self.call(&url, body).await?;
        respond::mark_if_stale(&mut response, freshness);
        Ok(response)
    }

    async fn call(&self, url: &WebUrl<'_>, body: &mut Body) -> Result<HttpResponse, ApiError> {
        let mut target = Target::find(self.state, &url.action).await?;
        if self.forwarded.is_some_and(|forwarded| forwarded.protects_parameters) {
            target.protect_unless_decided();
        }
        if self.forwarded.is_none_or(|forwarded| forwarded.is_foreign) {
            closed::check(self.state, &url.action, &target.action.action.fqn())?;
        }
        let mut permit = match self.state.invoker.throttle().admit_visitor(&target.owner).await {
            Ok(permit) => permit,
            Err(error) => return self.refused(&target, error.into()),
        };
        let response = self.call_admitted(url, &target, body, &mut permit).await;
        // Still here if the request ended before the invocation.
        if let Some(permit) = permit {
            permit.release();
        }
        response.or_else(|error| self.refused(&target, error))
    }

    /// [`Self::refused`] on a node that serves no requests now. Its copy of the action may be outdated or missing.
    async fn refuse_early(&self, path: &str, error: ApiError) -> Result<HttpResponse, ApiError> {
        let Some(url) = WebUrl::parse(path) else { return Err(error) };
        match Target::find(self.state, &url.action).await {
            Ok(target) => self.refused(&target, error),
            Err(_) => Err(error),
        }
    }

    /// Counts a 413, 429 or 503, and sends it so that a page on another origin can read it. Returns any other `error`.
    fn refused(&self, target: &Target, error: ApiError) -> Result<HttpResponse, ApiError> {
        let response = self.refusal(&error);
        if !Refusals::STATUSES.contains(&response.status().as_u16()) {
            return Err(error);
        }
        // A browser would hide the refusal of the request behind that of its preflight.
        if self.is_default_preflight(target) && self.request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD) {
            return Ok(self.with_cors(target, HttpResponse::new(StatusCode::OK)));
        }
        let counts = self.state.services.activation_stats.counts();
        counts.count_refused_request(&target.owner.namespace, &target.action, response.status().as_u16());
        Ok(self.with_cors(target, response))
    }

    /// Lets the request's ID lead to the activation `id`, whose response the visitor does not get.
    fn note_unanswered(&self, target: &Target, id: ActivationId) {
        self.state.services.unanswered_requests.note(&target.owner.namespace, &self.transaction.0, id);
    }

    fn is_default_preflight(&self, target: &Target) -> bool {
        self.method() == Method::OPTIONS.as_str() && !target.has_custom_options
    }

    async fn call_admitted(
        &self,
        url: &WebUrl<'_>,
        target: &Target,
        body: &mut Body,
        permit: &mut Option<Permit>,
    ) -> Result<HttpResponse, ApiError> {
        let limit = self.state.entities.limits(&target.owner.namespace).await?.sizes.payload;
        body.check_declared(limit).map_err(ApiError::of_payload)?;

        let is_options = self.method() == Method::OPTIONS.as_str();
        if self.is_default_preflight(target) {
            return Ok(self.with_cors(target, HttpResponse::new(StatusCode::OK)));
        }
        let caller = self.caller().filter(|key| key.access.role >= Role::Invoker).map(|key| key.identity);
        let is_admitted = target.admits(self.header(SECRET_HEADER), caller.as_deref());
        // Browsers send no credentials with a preflight.
        if !is_options && !is_admitted {
            return Ok(self.with_cors(target, self.refusal(&ApiError::default_of(ErrorCode::Unauthenticated))));
        }

        let content = if is_admitted { Content::of(self.request) } else { Content::Absent };
        let received = if is_admitted { self.read(body, target, &content, limit).await } else { Ok(None) };
        let received = match received {
            Ok(received) => received,
            // A body that cannot be decoded is reported like malformed JSON.
            Err(error) if matches!(error.code(), ErrorCode::BadRequest | ErrorCode::UnsupportedMediaType) => {
                return Ok(self.with_cors(target, error.respond(self.transaction)));
            }
            Err(error) => return Err(error.of_payload()),
        };
        let input = Input {
            request: self.request,
            method: self.method(),
            forwarded: self.forwarded,
            path: url.rest,
            query: if is_admitted { self.forwarded.map_or(self.request.query_string(), |it| it.query) } else { "" },
            caller: caller.as_deref(),
            content: &content,
            body: received.as_ref().map_or(&[], |received| &received.bytes[..]),
        };
        let arguments = input.arguments(target, &self.state.keys);
        // Free the body now: the call may wait for a minute.
        drop(received);
        let request = WebRequest { extension: url.extension, accept: media::ranges(self.request.headers()) };
        let responder = Arc::new(WebResponder::new(request, target.rules, target.protects_parameters));
        let response = match arguments {
            Ok(arguments) => match self.invoke(target, arguments, Arc::clone(&responder), permit).await {
                Ok(Answered::Whole(Invoked::Done(record))) => {
                    let response = responder.take_reply(&record).map(|reply| reply.into_response(None));
                    let response = self.of_activation(&record.activation_id, response, target.rules)?;
                    let admitted = body.budget().results.admit(&target.owner.namespace, response);
                    admitted.unwrap_or_else(|error| {
                        self.note_unanswered(target, record.activation_id);
                        self.refusal(&error)
                    })
                }
                Ok(Answered::Stream(Opened { activation_id, head, body })) => {
                    // A response without this body cancels the stream.
                    let body = StreamedBody::new(body, self.request);
                    let response = responder.reply_to_stream(&head).map(|reply| reply.into_response(Some(body)));
                    self.of_activation(&activation_id, response, target.rules)?
                }
                Ok(Answered::Whole(Invoked::Accepted(id))) => {
                    self.note_unanswered(target, id);
                    let status = StatusCode::from_u16(target.rules.late_status()).expect("it is an HTTP status");
                    let mut response = indented(self.error_shaped(status, NOT_READY));
                    respond::name_activation(&mut response, &id);
                    response
                }
                Err(error) => match error.activation() {
                    // The action has started, so this is no refusal.
                    Some(id) => {
                        self.note_unanswered(target, id);
                        self.refusal(&error)
                    }
                    None => self.refused(target, error).unwrap_or_else(|error| self.refusal(&error)),
                },
            },
            // OpenWhisk's HTTP library sends this error, and it does not indent.
            Err(error @ ArgumentsError::Malformed(_)) => ApiError::from(error).respond(self.transaction),
            Err(error) => self.refusal(&error.into()),
        };
        if !is_admitted {
            return Ok(preflight::answer(&response));
        }
        let compresses = self.state.services.apps.compresses;
        let response = if compresses { encoding::compress(self.request, response) } else { response };
        Ok(self.with_cors(target, response))
    }

    fn method(&self) -> &str {
        self.forwarded.and_then(|forwarded| forwarded.backend.method).unwrap_or(self.request.method().as_str())
    }

    /// The gateway's value of a header, or else the caller's.
    fn header(&self, name: &str) -> Option<&[u8]> {
        let set = self.forwarded.and_then(|forwarded| forwarded.header(name));
        set.map(str::as_bytes).or_else(|| self.request.headers().get(name).map(HeaderValue::as_bytes))
    }

    /// The holder of a valid key. Other credentials are no error: the request is then anonymous.
    fn caller(&self) -> Option<Caller> {
        let header = self.header("authorization")?;
        self.state.keys.recognize(header, || client_address(self.request), self.received_ms)
    }

    /// Decodes only a body that the node parses as JSON. The action gets any other body as it was sent.
    async fn read(
        &self,
        body: &mut Body,
        target: &Target,
        content: &Content,
        limit: ByteSize,
    ) -> Result<Option<ReadBody>, ApiError> {
        // For `Upgrade: websocket`, actix-http presents the rest of the connection as a body that never ends.
        let headers = self.request.headers();
        if !headers.contains_key(CONTENT_LENGTH) && !headers.contains_key(TRANSFER_ENCODING) {
            return Ok(None);
        }
        let namespace = &target.owner.namespace;
        if content.is_json() && !target.is_raw {
            return body.json_of_any_type(namespace, limit).await.map(Some);
        }
        body.bytes(namespace, limit).await.map(Some)
    }

    async fn invoke(
        &self,
        target: &Target,
        arguments: AdmittedInput<Arguments>,
        responder: Arc<WebResponder>,
        permit: &mut Option<Permit>,
    ) -> Result<Answered, ApiError> {
        let kind = target.action.action.exec.kind();
        if self.state.entities.kinds().is_deprecated(kind) {
            return Err(ApiError::bad_request(messages::runtime_deprecated(kind)));
        }
        // Escaping can make a text body six times as long.
        let bytes = arguments.run.as_str().len();
        if bytes > MAX_ARGUMENTS {
            return Err(ApiError::too_large("Request as JSON", bytes as u64, ByteSize(MAX_ARGUMENTS as u64)));
        }
        let lineage = crate::api::request::ordered_calls::lineage(
            &self.state.invoker,
            self.request,
            crate::api::request::ordered_calls::visitor_source(self.request, &target.owner.namespace),
            self.transaction,
            self.received_ms,
            Some(MAX_WAIT),
        )
        .await?;
        let invocation = arguments.map(|arguments| Invocation {
            caller: self.state.invoker.namespace_caller(&target.owner),
            action: target.action.clone(),
            arguments: arguments.run,
            init_env: arguments.init_env,
            blocking: Some(MAX_WAIT),
            lineage,
            received_ms: self.received_ms,
            extra_logging: extract::extra_logging(self.request),
        });
        let answered = self.state.invoker.invoke_web(invocation, permit.take(), responder).await;
        answered.map_err(|error| match error {
            InvocationError::Overloaded | InvocationError::NoMemory(_) => ApiError::default_of(ErrorCode::Unavailable),
            error => error.into(),
        })
    }

    /// The response of the activation `id`, or the error in its place.
    ///
    /// # Errors
    /// 406 if the client does not accept its content type.
    fn of_activation(
        &self,
        id: &ActivationId,
        response: Result<HttpResponse, OutputError>,
        rules: Rules,
    ) -> Result<HttpResponse, ApiError> {
        let mut response = match response {
            Ok(response) => response,
            Err(error @ OutputError::NotAcceptable(_)) => return Err(error.refusal(rules)),
            Err(error) => self.refusal(&error.refusal(rules)),
        };
        respond::name_activation(&mut response, id);
        Ok(response)
    }

    /// Adds the default CORS headers that the action has not set, unless it handles CORS itself. Browsers reject a repeated one.
    fn with_cors(&self, target: &Target, mut response: HttpResponse) -> HttpResponse {
        if target.has_custom_options {
            return response;
        }
        let requested = self.request.headers().get(ACCESS_CONTROL_REQUEST_HEADERS);
        let defaults = [
            (ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*")),
            (ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(METHODS)),
            (ACCESS_CONTROL_ALLOW_HEADERS, requested.cloned().unwrap_or(respond::ALLOW_HEADERS)),
        ];
        for (name, value) in defaults {
            if !response.headers().contains_key(&name) {
                response.headers_mut().insert(name, value);
            }
        }
        response
    }

    /// `error` as OpenWhisk's web routes send it: indented except for a 406, and never prompting for a login.
    fn refusal(&self, error: &ApiError) -> HttpResponse {
        let mut response = error.respond(self.transaction);
        response.headers_mut().remove(WWW_AUTHENTICATE);
        if response.status() == StatusCode::NOT_ACCEPTABLE { response } else { indented(response) }
    }

    fn method_not_allowed(&self) -> HttpResponse {
        let text = format!("HTTP method not allowed, supported methods: {METHODS}");
        let mut response = self.error_shaped(StatusCode::METHOD_NOT_ALLOWED, &text);
        response.headers_mut().insert(ALLOW, HeaderValue::from_static(METHODS));
        response
    }

    /// An error body under a status that has no [`ErrorCode`].
    fn error_shaped(&self, status: StatusCode, text: &str) -> HttpResponse {
        respond::json(status, &ErrorBody { error: text, code: self.transaction })
    }
}

/// Indents the body of a JSON response.
fn indented(response: HttpResponse) -> HttpResponse {
    response.map_body(|_, body| match body.try_into_bytes() {
        Ok(json) => pretty::pretty(&String::from_utf8_lossy(&json)).boxed(),
        Err(stream) => stream,
    })
}
