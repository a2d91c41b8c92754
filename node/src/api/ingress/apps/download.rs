//! The body of an app's response, passed on as the client takes it.

use std::{
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use actix_web::{
    HttpRequest, HttpResponse,
    body::{BodySize, BoxBody, MessageBody, None as NoBody},
    http::{Method, header::HeaderValue},
    web::Bytes,
};
use futures_util::{FutureExt, future::LocalBoxFuture};
use protocol::app::Form;
use whisp_apps::serving::{Activity, Failure, FailureKind, StreamPermit};

use super::{
    AppService,
    exchange::{Broken, Exchange},
    proxy::invalid,
    report::Report,
    response::{Decoder, Head},
};
use crate::api::transport::{
    compression::{self, Coding},
    gzip::{self, GzipBody},
};

/// The response that begins with `head`.
pub(super) fn respond(
    request: &HttpRequest,
    service: &AppService,
    mut exchange: Exchange,
    mut head: Head,
    mut report: Report,
) -> HttpResponse {
    let is_head = request.method() == Method::HEAD;
    let mut decoder = if is_head { Decoder::Sized(0) } else { head.decoder() };
    let first = match decoder.decode(&mut exchange.received) {
        Ok(first) => first,
        Err(cause) => return report.refuse(invalid(cause)),
    };
    let wait_until = head.wait_until.take().filter(|_| matches!(report.target.app.form, Form::Fetch | Form::Asgi));
    let size = head.length().map_or(BodySize::Stream, BodySize::Sized);
    let known_size = head.length().or(decoder.is_done().then_some(first.len() as u64));
    let coding = match service.compresses {
        true => compression::negotiate(request, &mut head.response, known_size),
        false => Coding::Unchanged,
    };
    if decoder.is_done() {
        report.answered(head.status());
        exchange.finish(head.keep_alive, wait_until, report.target.timeout());
        let body = match coding {
            _ if !head.may_have_body() => BoxBody::new(NoBody::new()),
            Coding::Unchanged if is_head => BoxBody::new(Omitted(size)),
            Coding::Gzip if is_head => BoxBody::new(Omitted(BodySize::Stream)),
            Coding::Unchanged => BoxBody::new(first),
            Coding::Gzip => BoxBody::new(gzip::compress(&first)),
        };
        return head.response.set_body(body);
    }
    let stream = match head.is_event_stream().then(|| report.apps.open_stream(&report.target)).transpose() {
        Ok(stream) => stream,
        Err(failure) => return report.refuse(failure),
    };
    report.answered(head.status());
    let activity = Rc::new(Activity::default());
    let (apps, target, seen) = (report.apps.clone(), report.target.clone(), Rc::clone(&activity));
    let (location, open_ended) = (exchange.upstream.location(), stream.is_some());
    let admission = report.admission.clone();
    let supervisor =
        async move { apps.supervise(&target, &admission, location, open_ended, &seen).await }.boxed_local();
    let keep_alive = head.keep_alive;
    let open = Open { exchange, decoder, keep_alive, wait_until, report, activity, supervisor, stream };
    let download = Download { size, first, open: Some(open) };
    head.response.set_body(match coding {
        Coding::Unchanged => BoxBody::new(download),
        Coding::Gzip => BoxBody::new(GzipBody::new(download)),
    })
}

/// The body of a response to HEAD.
struct Omitted(BodySize);

impl MessageBody for Omitted {
    type Error = io::Error;

    fn size(&self) -> BodySize {
        self.0
    }

    fn poll_next(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        Poll::Ready(None)
    }
}

/// Dropping it closes the connection to the server.
struct Download {
    size: BodySize,
    /// What arrived with the head.
    first: Bytes,
    /// `None` after the end.
    open: Option<Open>,
}

struct Open {
    exchange: Exchange,
    decoder: Decoder,
    keep_alive: bool,
    wait_until: Option<HeaderValue>,
    report: Report,
    activity: Rc<Activity>,
    supervisor: LocalBoxFuture<'static, ()>,
    /// Set for an event stream.
    stream: Option<StreamPermit>,
}

impl Open {
    /// The next content, which is empty at the end.
    fn poll_content(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Broken>> {
        if self.supervisor.poll_unpin(cx).is_ready() {
            return Poll::Ready(Err(Broken::ServerTimedOut));
        }
        while !self.decoder.is_done() {
            let polled = self.exchange.poll_receive(cx);
            if std::mem::take(&mut self.exchange.has_progressed) || polled.is_ready() {
                self.activity.note();
            }
            self.exchange.received = ready!(polled)?.map_err(|_| Broken::Truncated)?;
            if self.exchange.received.is_empty() {
                self.keep_alive = false;
                let is_complete = matches!(self.decoder, Decoder::UntilClose);
                return Poll::Ready(if is_complete { Ok(Bytes::new()) } else { Err(Broken::Truncated) });
            }
            let content = self.decoder.decode(&mut self.exchange.received).map_err(Broken::Invalid)?;
            if !content.is_empty() {
                return Poll::Ready(Ok(content));
            }
        }
        Poll::Ready(Ok(Bytes::new()))
    }

    /// Returns the error that breaks the response, so that the client does not take it for complete.
    fn abort(mut self, broken: Broken) -> io::Error {
        let failure = match broken {
            Broken::Closed | Broken::Truncated => Some(Failure::new(
                FailureKind::Crashed,
                "The app closed the connection before the end of its response.",
            )),
            Broken::Invalid(cause) => Some(invalid(cause)),
            // Clients of event streams reconnect, so closing one is routine.
            Broken::ServerTimedOut if self.stream.is_none() => Some(Failure::new(
                FailureKind::TimedOut,
                "The response was cut short, because it paused for apps.idle_timeout, the app was deleted or the \
                 client lost its access.",
            )),
            Broken::ServerTimedOut | Broken::ClientTimedOut | Broken::ClientGone | Broken::TooLarge => None,
        };
        failure.into_iter().for_each(|failure| self.report.failed(failure));
        io::ErrorKind::ConnectionAborted.into()
    }
}

impl MessageBody for Download {
    type Error = io::Error;

    fn size(&self) -> BodySize {
        self.size
    }

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        let Self { first, open, .. } = self.get_mut();
        if !first.is_empty() {
            return Poll::Ready(Some(Ok(std::mem::take(first))));
        }
        let Some(polled) = open.as_mut().map(|open| open.poll_content(cx)) else { return Poll::Ready(None) };
        let content = match ready!(polled) {
            Ok(content) => content,
            Err(broken) => return Poll::Ready(open.take().map(|open| Err(open.abort(broken)))),
        };
        if let Some(ended) = open.take_if(|open| content.is_empty() || open.decoder.is_done()) {
            ended.exchange.finish(ended.keep_alive, ended.wait_until, ended.report.target.timeout());
        }
        Poll::Ready((!content.is_empty()).then_some(Ok(content)))
    }
}
