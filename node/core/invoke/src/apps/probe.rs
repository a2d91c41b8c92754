//! Checks in a rollout that a version starts and answers, by probing one of its containers.

mod redirects;

use std::time::{Duration, Instant};

use protocol::{FullyQualifiedName, Revision, app::Form};
use url::Url;
use whisp_base::task::boxed;
use whisp_entities::{secrets::ProposedVariables, versions::Selector};

use self::redirects::{MAX_REDIRECTS, Visit};
use super::{Apps, Failure, FailureKind, Reuse, Target};
use crate::{
    launch::{
        probe::{AppOrigins, NoStatus, Probe, Response, attempt, exchange},
        start_timeout,
    },
    sites::Sites,
};

const PEER_LOST: &str = "The node that started the app was lost.";
/// The statuses of a page that fails. An app answers 503 on purpose, such as during maintenance.
const BROKEN: [u16; 3] = [500, 502, 504];

/// A version that has started and answered.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
pub struct Probed {
    pub start_time: Duration,
    /// `None` for an app without a server. Without a configured probe, it is the status after the app's own redirects.
    pub status: Option<u16>,
}

impl Apps {
    /// Sets where probes get their host names. Only the first call counts.
    #[doc(hidden)]
    pub fn set_origins(&self, origins: AppOrigins) {
        self.0.launcher.origins.get_or_init(|| origins);
    }

    /// Checks that a version of the app `name` can serve its static files, that its server starts and answers, and that its
    /// workers fit and start.
    pub async fn start_and_probe(
        &self,
        sites: &Sites,
        name: &FullyQualifiedName,
        revision: Revision,
    ) -> Result<Probed, Failure> {
        let target = self.target(name, Some(Selector::Revision(revision))).await?;
        sites.check(&self.0.context.entities, &target.action, &target.app).await?;
        self.probe(name, &target).await
    }

    /// Starts a server of `target`, here or on a peer, probes it, tries the workers, and then starts its warm containers.
    /// Cancel safe.
    ///
    /// Without a configured probe any response but a [regression](Self::refuse_regression) will do, because an app need not
    /// serve `GET /`. But there must be one: a server such as gunicorn opens its port before it loads the app.
    ///
    /// # Errors
    /// [`FailureKind::Unavailable`] says nothing about the version.
    #[boxed]
    async fn probe(&self, name: &FullyQualifiedName, target: &Target) -> Result<Probed, Failure> {
        let (has_server, path) = (has_server(target), target.app.probe.as_deref());
        let probed = if has_server { self.probe_one(target, path).await? } else { Probed::default() };
        if let Some(status) = probed.status.filter(|status| BROKEN.contains(status)) {
            self.refuse_regression(name, target, status).await?;
        }
        self.trials().try_workers(target, &ProposedVariables::default()).await?;
        if has_server {
            self.warm_up(target).await;
        }
        Ok(probed)
    }

    /// Fails if `candidate`, which has answered `GET /` with `status`, would replace a version that does better. One that
    /// cannot be asked is no reason to hold back its successor.
    async fn refuse_regression(
        &self,
        name: &FullyQualifiedName,
        candidate: &Target,
        status: u16,
    ) -> Result<(), Failure> {
        let Ok(serving) = self.target(name, None).await else { return Ok(()) };
        let works = has_server(&serving)
            && self.probe_one(&serving, None).await.is_ok_and(|probed| probed.status.is_some_and(|it| it < 500));
        if !works {
            return Ok(());
        }
        let cause = format!(
            "The app answered {status} to GET /, and the version in service does not. If that is intended, give the app a \
             probe."
        );
        let output = candidate.action.mask_lines(self.connect(candidate, Reuse::Never).await?.last_output().await);
        Err(Failure { kind: FailureKind::DidNotStart, cause, output })
    }

    /// `path` is the configured probe. Without one, this reports the answer to `GET /`.
    async fn probe_one(&self, target: &Target, path: Option<&str>) -> Result<Probed, Failure> {
        let is_configured = path.is_some();
        let mut probe = Probe::new(&self.0.launcher, &target.action, path.unwrap_or("/"));
        let mut upstream = self.connect(target, Reuse::Never).await?;
        let start_time = upstream.start_time().unwrap_or_default();
        // The container may be an old one, or on a peer of release 0.3.0, so it need not have passed the gate just now.
        let deadline = Instant::now() + start_timeout(&target.action);
        loop {
            let response = attempt(deadline, exchange(&mut upstream, &probe.request())).await;
            let outcome = response.as_ref().map(|response| response.status).map_err(|error| *error);
            let exit = match response {
                Ok(Response { status: 400, .. }) if !is_configured && probe.has_untried_origin() => None,
                Ok(response) if !is_configured => {
                    drop(upstream);
                    let status = self.follow_redirects(target, &probe, response, deadline).await?;
                    return Ok(Probed { start_time, status: Some(status) });
                }
                Ok(Response { status: status @ ..400, .. }) => return Ok(Probed { start_time, status: Some(status) }),
                Ok(_) => None,
                Err(_) if upstream.is_peer_lost().await => {
                    return Err(Failure::unavailable(PEER_LOST));
                }
                Err(_) => upstream.exit().await,
            };
            let may_retry = if is_configured { Instant::now() < deadline } else { outcome.is_ok() };
            if exit.is_some() || !may_retry {
                let exited = |exit| format!("The app {exit} before it answered.");
                let cause = exit.map_or_else(|| probe.describe(&outcome), exited);
                let output = target.action.mask_lines(upstream.last_output().await);
                return Err(Failure { kind: FailureKind::DidNotStart, cause, output });
            }
            drop(upstream);
            probe.prepare_retry(&outcome).await;
            upstream = self.connect(target, Reuse::Never).await?;
        }
    }

    /// The status with which a visitor ends up after `response`. It is the gateway's 502 or 504 for a page that does not
    /// answer, and 508 for endless redirects.
    async fn follow_redirects(
        &self,
        target: &Target,
        probe: &Probe<'_>,
        mut response: Response,
        deadline: Instant,
    ) -> Result<u16, Failure> {
        let (scheme, authority) = probe.origin();
        let Ok(url) = Url::parse(&format!("{scheme}://{authority}/")) else { return Ok(response.status) };
        let mut visit = Visit::new(url, &probe.origins);
        for _ in 0..MAX_REDIRECTS {
            let Some(request) = visit.follow(&response) else { return Ok(response.status) };
            let mut upstream = self.connect(target, Reuse::Never).await?;
            let outcome = attempt(deadline, exchange(&mut upstream, &request)).await;
            response = match outcome {
                Ok(response) => response,
                Err(_) if upstream.is_peer_lost().await => return Err(Failure::unavailable(PEER_LOST)),
                Err(NoStatus::TimedOut) => return Ok(504),
                Err(_) => return Ok(502),
            };
        }
        Ok(if visit.follow(&response).is_some() { 508 } else { response.status })
    }
}

fn has_server(target: &Target) -> bool {
    target.app.form != Form::Static && !target.app.no_web
}
