//! Passes one request to a server of its app, and returns when the response begins.

use std::{fmt::Display, future::poll_fn, task::Poll};

use actix_web::{HttpResponse, http::StatusCode, web::Bytes};
use protocol::{ErrorCode, app::Form};
use whisp_apps::serving::{Failure, FailureKind, ForwardedHeaders, Reuse, Target, Upstream};
use whisp_base::clock;
use whisp_logging::current_trace;

use super::{
    AppService, Incoming, download,
    exchange::{Broken, Exchange, Upload},
    gate,
    report::{self, Report},
    request::{self, Content},
    response::Head,
    websocket,
};
use crate::api::{
    ingress::gateway,
    request::{body::Body, error::ApiError, traces::TRACEPARENT},
    transport::{client::ClientConnection, proxies, tls},
};

/// Tells the Lambda launchers when the request times out, in milliseconds since the epoch.
const DEADLINE: &str = "x-whisp-deadline";

/// Why no response of the app is passed on.
enum Refusal {
    Failed(Failure),
    /// The client's fault.
    Rejected(ApiError),
    ClientGone,
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        Self::Rejected(error)
    }
}

pub(super) async fn proxy(
    incoming: &Incoming<'_>,
    service: &AppService,
    target: Target,
    body: &mut Body,
) -> HttpResponse {
    let (request, transaction) = (incoming.request, incoming.transaction);
    let mut report = Report::begin(incoming, service.apps.clone(), target);
    let client = ClientConnection::of(request);
    let begun = async {
        let content = Content::of(request.method(), request.headers()).map_err(ApiError::bad_request)?;
        body.check_declared(*service.max_body)?;
        let throttle = incoming.state.invoker.throttle();
        let _permit = Admitted(throttle.admit_visitor(&report.target.owner).await.map_err(ApiError::from)?);
        let stream = (content == Content::WebSocket).then(|| service.apps.open_stream(&report.target)).transpose()?;
        let upload = content.has_body().then(|| Upload {
            body: body.stream(),
            is_chunked: content == Content::Chunked,
            allowed: *service.max_body,
        });
        let (exchange, head) = send(incoming, content, upload, &client, &mut report).await?;
        Ok::<_, Refusal>((exchange, head, stream))
    };
    match begun.await {
        Ok((exchange, head, stream)) if head.status() == StatusCode::SWITCHING_PROTOCOLS => {
            match stream.zip(client.http1()) {
                Some((stream, client)) => websocket::accept(exchange, head, report, stream, client),
                None => report.refuse(invalid("it switches protocols without a WebSocket handshake")),
            }
        }
        Ok((exchange, head, _)) => download::respond(request, service, exchange, head, report),
        Err(Refusal::Failed(failure)) => report.refuse(failure),
        Err(Refusal::Rejected(error)) => {
            let response = error.respond(transaction);
            report.answered(response.status());
            response
        }
        Err(Refusal::ClientGone) => {
            report::error(StatusCode::BAD_REQUEST, "The client closed the connection.", transaction)
        }
    }
}

/// Counts a request against its namespace's concurrency until its response begins. It never becomes accepted work.
struct Admitted(Option<whisp_invoke::throttle::Permit>);

impl Drop for Admitted {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(whisp_invoke::throttle::Permit::release);
    }
}

/// Sends the request and waits for the head of the response.
async fn send(
    incoming: &Incoming<'_>,
    content: Content,
    mut upload: Option<Upload>,
    client: &ClientConnection,
    report: &mut Report,
) -> Result<(Exchange, Head), Refusal> {
    let can_repeat = incoming.request.method().is_safe() && upload.is_none();
    let mut reuse = if can_repeat { Reuse::Any } else { Reuse::Recent };
    let limit = upload.as_ref().map(|upload| upload.allowed);
    loop {
        let gone = poll_fn(|_| if client.is_gone() { Poll::Ready(()) } else { Poll::Pending });
        let upstream = tokio::select! {
            biased;
            upstream = report.apps.connect(&report.target, reuse) => upstream?,
            () = gone => return Err(Refusal::ClientGone),
        };
        report.connected(&upstream);
        let mut exchange =
            Exchange::new(upstream, head(incoming, &report.target, content), upload.take(), client.clone());
        let broken = match exchange.head(report.target.timeout()).await {
            Ok(head) => return Ok((exchange, head)),
            Err(broken) => broken,
        };
        return Err(match broken {
            Broken::ClientGone => Refusal::ClientGone,
            Broken::ClientTimedOut => {
                ApiError::new(ErrorCode::RequestTimeout, "The request's body arrived too slowly.").into()
            }
            Broken::TooLarge => {
                let text =
                    format!("Request larger than allowed: more than {} bytes.", limit.map_or(0, |limit| limit.bytes()));
                ApiError::new(ErrorCode::TooLarge, text).into()
            }
            Broken::Closed if can_repeat && exchange.upstream.is_reused => {
                match Box::pin(exchange.upstream.exit()).await {
                    Some(exit) => exited(&exit).into(),
                    // The server closed an idle connection just as the request arrived.
                    None => {
                        reuse = Reuse::Never;
                        continue;
                    }
                }
            }
            broken => Box::pin(failure(broken, &exchange.upstream, &report.target)).await.into(),
        });
    }
}

fn head(incoming: &Incoming<'_>, target: &Target, content: Content) -> Bytes {
    let request = incoming.request;
    let deadline = (target.app.form == Form::Lambda).then(|| clock::system_ms() + target.timeout().as_millis() as u64);
    let (deadline, trace) =
        (deadline.map(|deadline| deadline.to_string()), current_trace().map(|trace| trace.to_string()));
    let added = [(DEADLINE, &deadline), (TRACEPARENT, &trace)]
        .into_iter()
        .filter_map(|(name, value)| Some((name, value.as_deref()?)));
    let replaced: Vec<_> = added.chain(incoming.headers.iter().copied()).collect();
    let authority = gateway::authority(request).unwrap_or("localhost");
    let head = request::Head {
        method: request.method(),
        target: incoming.target,
        version: request.version(),
        headers: request.headers(),
        namespace: incoming.action.path.namespace.as_str(),
        trusted: proxies::trusted_headers(request),
        content,
        forwarded: ForwardedHeaders {
            authority,
            original_authority: proxies::forwarded_host(request)
                .and_then(gateway::well_formed_authority)
                .unwrap_or(authority),
            scheme: if tls::is_secure(request) { "https" } else { "http" },
            client: proxies::client_address(request),
            request_id: &incoming.transaction.0,
        },
        replaced: &replaced,
        withheld: incoming.withheld,
        withholds_authorization: gate::withholds_authorization(incoming),
    };
    head.encode()
}

/// Why the server of `target` gave no response.
async fn failure(broken: Broken, upstream: &Upstream, target: &Target) -> Failure {
    match broken {
        Broken::Invalid(cause) => invalid(cause),
        Broken::ServerTimedOut => {
            let timeout_ms = target.timeout().as_millis();
            Failure::new(
                FailureKind::TimedOut,
                format!("The app did not answer within its timeout of {timeout_ms} ms."),
            )
        }
        _ => match upstream.exit().await {
            Some(exit) => exited(&exit),
            None => Failure::new(FailureKind::Crashed, "The connection to the app closed before it answered."),
        },
    }
}

fn exited(exit: &str) -> Failure {
    Failure::new(FailureKind::Crashed, format!("The app {exit} before it answered."))
}

pub(super) fn invalid(cause: impl Display) -> Failure {
    Failure::new(FailureKind::Crashed, format!("The app's response is not valid HTTP: {cause}."))
}
