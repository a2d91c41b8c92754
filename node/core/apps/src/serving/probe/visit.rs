//! Decides whether a server that has started would fail its visitors: it rejects its host names, or its first page is broken.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use url::Url;
use whisp_containers::app::AppServer;
use whisp_entities::resolved::ResolvedAction;

use super::{
    PEER_LOST,
    redirects::{MAX_REDIRECTS, Visit},
    refusals,
};
use crate::{
    launch::{
        Launcher,
        probe::{BACKEND_TIMEOUT, NoStatus, Probe, Response, attempt, exchange, request},
        start_timeout,
    },
    serving::{Apps, Failure, FailureKind, Reuse, Target},
};

/// The statuses of a page that fails. An app answers 503 on purpose, such as during maintenance.
const BROKEN: [u16; 3] = [500, 502, 504];
const BACKEND_INTERVAL: Duration = Duration::from_millis(250);
/// How long the host names of an app with a probe are checked. Its `/` need not answer.
const HOST_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// No app has this page, so a refusal of it does not come from the handler of `/`.
const MISSING_PAGE: &str = "/whisp-probe";
/// The names that frameworks allow by default, and one that no app lists. They are sent as headers, and never resolved.
const LOCAL_HOSTS: [&str; 2] = ["localhost", "127.0.0.1"];
const UNKNOWN_HOST: &str = "whisp-probe.invalid";

pub(in crate::serving) enum Server<'a> {
    /// Any container of the version, here or on a peer.
    OfVersion(&'a Apps, &'a Target),
    OfTrial(&'a AppServer),
}

/// The requests that stand in for the first visitor of a server.
pub(in crate::serving) struct FirstVisit<'a> {
    server: Server<'a>,
    action: &'a ResolvedAction,
    probe: Probe<'a>,
    deadline: Instant,
}

impl<'a> FirstVisit<'a> {
    pub fn new(launcher: &Launcher, action: &'a ResolvedAction, server: Server<'a>) -> Self {
        let probe = Probe::new(launcher, action, "/");
        Self { server, action, probe, deadline: Instant::now() + start_timeout(action) }
    }

    /// For an app that has passed its own probe, whose path may be exempt from its check of host names.
    pub async fn check_host_names(mut self) -> Result<(), Failure> {
        self.deadline = Instant::now() + HOST_CHECK_TIMEOUT;
        let response = self.send(&self.probe.request()).await?;
        self.find_accepted_host(response).await.map(drop)
    }

    /// For an app without a probe, which has answered `GET /` with `response`. Returns the status with which a visitor
    /// ends up.
    pub async fn check_first_page(mut self, mut response: Response) -> Result<u16, Failure> {
        // A proxy such as nginx answers 502 until its backend listens.
        let backend_deadline = Instant::now() + BACKEND_TIMEOUT;
        while response.status == 502 && Instant::now() < backend_deadline {
            sleep(BACKEND_INTERVAL).await;
            response = self.send(&self.probe.request()).await?;
        }
        let response = self.find_accepted_host(response).await?;
        let fault = match self.follow_redirects(response).await? {
            None => "The app's redirects from GET / form a loop.".to_owned(),
            Some(status) if BROKEN.contains(&status) => {
                format!("The app answered {status} to GET / or the page it redirects to.")
            }
            Some(status) => return Ok(status),
        };
        Err(self.failure(format!("{fault} If that is intended, name a path that works with --probe.")).await)
    }

    /// The answer to `GET /` under the first host name that the app does not reject, beginning with `response`.
    async fn find_accepted_host(&mut self, mut response: Response) -> Result<Response, Failure> {
        let (host, status) = (self.probe.host().to_owned(), response.status);
        while response.is_refusal() && self.rejects_host(response.status).await? {
            if !self.probe.try_next_origin() {
                let cause = format!(
                    "The app rejects its host name {host} with {status}. Add the name to those that the app allows, such \
                     as ALLOWED_HOSTS in Django, or give the app a host name that it accepts."
                );
                return Err(self.failure(cause).await);
            }
            response = self.send(&self.probe.request()).await?;
        }
        Ok(response)
    }

    /// Whether the current host name is why `GET /` was refused with `status`. An API may refuse it on purpose.
    async fn rejects_host(&self, status: u16) -> Result<bool, Failure> {
        let (scheme, authority) = self.probe.origin();
        let as_host = |authority: &str| request((scheme, authority), MISSING_PAGE, &[]);
        let own = self.send(&as_host(authority)).await?;
        if own.status != status {
            return Ok(false);
        }
        if refusals::page_blames_host(&own) {
            return Ok(true);
        }
        if self.send(&as_host(UNKNOWN_HOST)).await?.status != status {
            return Ok(false);
        }
        for local in LOCAL_HOSTS {
            let other = self.send(&as_host(local)).await?.status;
            // These say nothing about the name.
            if other != status && !matches!(other, 429 | 502..=504) {
                return Ok(true);
            }
        }
        Ok(refusals::log_blames_host(&self.last_output().await, self.probe.host()))
    }

    /// The status with which a visitor ends up after `response`. `None` if the redirects do not end.
    async fn follow_redirects(&self, mut response: Response) -> Result<Option<u16>, Failure> {
        let (scheme, authority) = self.probe.origin();
        let Ok(url) = Url::parse(&format!("{scheme}://{authority}/")) else { return Ok(Some(response.status)) };
        let mut visit = Visit::new(url, &self.probe.origins);
        for _ in 0..MAX_REDIRECTS {
            let Some(request) = visit.follow(&response) else { return Ok(Some(response.status)) };
            response = self.send(&request).await?;
        }
        Ok(visit.follow(&response).is_none().then_some(response.status))
    }

    /// A request that the server does not answer gets the gateway's 502 or 504.
    async fn send(&self, request: &str) -> Result<Response, Failure> {
        let outcome = match self.server {
            Server::OfVersion(apps, target) => {
                let mut upstream = apps.connect(target, Reuse::Never).await?;
                let outcome = attempt(self.deadline, exchange(&mut upstream, request)).await;
                if outcome.is_err() && upstream.is_peer_lost().await {
                    return Err(Failure::unavailable(PEER_LOST));
                }
                outcome
            }
            Server::OfTrial(server) => match server.connect().await {
                Ok(mut stream) => attempt(self.deadline, exchange(&mut stream, request)).await,
                Err(_) => Err(NoStatus::Refused),
            },
        };
        let status = |error| if error == NoStatus::TimedOut { 504 } else { 502 };
        Ok(outcome.unwrap_or_else(|error| Response { status: status(error), ..Response::default() }))
    }

    async fn last_output(&self) -> Vec<String> {
        match self.server {
            Server::OfVersion(apps, target) => match apps.connect(target, Reuse::Never).await {
                Ok(upstream) => upstream.last_output().await,
                Err(failure) => failure.output,
            },
            Server::OfTrial(server) => server.last_output(),
        }
    }

    async fn failure(&self, cause: String) -> Failure {
        Failure { kind: FailureKind::DidNotStart, cause, output: self.action.mask_lines(self.last_output().await) }
    }
}
