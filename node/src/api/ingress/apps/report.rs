//! The outcome of a request to an app. The owner gets its cause, and the client only its kind.

use std::time::{Duration, Instant};

use actix_web::{
    HttpResponse,
    http::{
        Method, StatusCode,
        header::{CACHE_CONTROL, HeaderValue},
    },
};
use protocol::TransactionId;
use whisp_apps::serving::{Admission, Apps, Failure, FailureKind, Location, Served, Target, Upstream};

use super::Incoming;
use crate::api::request::respond;

/// Accounts for its request when it is dropped, however the request ends.
pub(super) struct Report {
    pub apps: Apps,
    pub target: Target,
    pub admission: Admission,
    method: Method,
    path: Box<str>,
    transaction: TransactionId,
    arrived: Instant,
    /// The status, and the time until it was known.
    answered: Option<(StatusCode, Duration)>,
    connected: Option<Instant>,
    location: Option<Location>,
    start_time: Option<Duration>,
    failure: Option<Box<Failure>>,
}

impl Report {
    pub fn begin(incoming: &Incoming<'_>, apps: Apps, target: Target) -> Self {
        Self {
            apps,
            target,
            admission: Admission { caller: incoming.caller.clone(), isolated_serving: incoming.state.isolated_serving },
            method: incoming.request.method().clone(),
            path: incoming.target.split('?').next().unwrap_or_default().into(),
            transaction: incoming.transaction.clone(),
            arrived: Instant::now(),
            answered: None,
            connected: None,
            location: None,
            start_time: None,
            failure: None,
        }
    }

    pub fn connected(&mut self, upstream: &Upstream) {
        (self.connected, self.start_time) = (Some(Instant::now()), upstream.start_time());
        self.location = Some(upstream.location());
    }

    pub fn answered(&mut self, status: StatusCode) {
        self.answered = Some((status, self.arrived.elapsed()));
    }

    pub fn failed(&mut self, failure: Failure) {
        self.failure = Some(Box::new(failure));
    }

    /// The response for a request that the app did not answer.
    pub fn refuse(mut self, failure: Failure) -> HttpResponse {
        let response = respond(&failure, &self.transaction);
        self.answered(response.status());
        self.failed(failure);
        response
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        let answered = self.answered.map(|(status, latency)| (status.as_u16(), latency));
        let (status, latency) = answered.unwrap_or_else(|| (Served::CLIENT_CLOSED, self.arrived.elapsed()));
        let until_connected = self.connected.map_or(latency, |connected| connected - self.arrived);
        let served = Served {
            method: self.method.as_str(),
            path: &self.path,
            transaction_id: &self.transaction.0,
            status,
            latency,
            busy: self.connected.map(|connected| connected.elapsed() + self.start_time.unwrap_or_default()),
            start_time: self.start_time,
            wait: Some(until_connected.saturating_sub(self.start_time.unwrap_or_default())),
            location: self.location,
            failure: self.failure.as_deref(),
        };
        self.apps.served(&self.target, &served);
    }
}

pub(super) fn respond(failure: &Failure, transaction: &TransactionId) -> HttpResponse {
    let (status, text) = match failure.kind {
        FailureKind::NotFound => return no_app(transaction),
        FailureKind::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "The app is not available, try again later."),
        FailureKind::DidNotStart => (StatusCode::BAD_GATEWAY, "The app did not start."),
        FailureKind::Crashed => (StatusCode::BAD_GATEWAY, "The app failed before it answered."),
        FailureKind::TimedOut => (StatusCode::GATEWAY_TIMEOUT, "The app did not answer in time."),
    };
    error(status, text, transaction)
}

pub(super) fn no_app(transaction: &TransactionId) -> HttpResponse {
    error(StatusCode::NOT_FOUND, "No app is deployed here.", transaction)
}

pub(super) fn error(status: StatusCode, text: &str, transaction: &TransactionId) -> HttpResponse {
    let mut response = respond::error(status, text, transaction);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
