//! Checks in a rollout that a version starts and answers, by probing one of its containers.

mod redirects;
mod refusals;
mod visit;

use std::time::{Duration, Instant};

use protocol::{FullyQualifiedName, Revision, app::Form};
use whisp_base::task::boxed;
use whisp_entities::{secrets::ProposedVariables, versions::Selector};

pub(super) use self::visit::{FirstVisit, Server};
use super::{Apps, Failure, FailureKind, Reuse, Target};
use crate::{
    launch::{
        probe::{AppOrigins, Probe, Response, attempt, exchange},
        start_timeout,
    },
    sites::Sites,
};

const PEER_LOST: &str = "The node that started the app was lost.";

/// A version that has started and answered.
#[derive(Debug, Clone, Copy, Default)]
pub struct Probed {
    pub start_time: Duration,
    /// `None` for an app without a server. Without a configured probe, it is the status after the app's own redirects.
    pub status: Option<u16>,
}

impl Apps {
    /// Sets where probes get their host names. Only the first call counts.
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
        self.probe(&target).await
    }

    /// Starts a server of `target`, here or on a peer, probes it, tries the workers, and then starts its warm containers.
    /// Cancel safe.
    ///
    /// Without a configured probe any response that passes the [`FirstVisit`] will do, because an app need not serve
    /// `GET /`. But there must be one: a server such as gunicorn opens its port before it loads the app.
    ///
    /// # Errors
    /// [`FailureKind::Unavailable`] says nothing about the version.
    #[boxed]
    async fn probe(&self, target: &Target) -> Result<Probed, Failure> {
        let has_server = target.app.form != Form::Static && !target.app.no_web;
        let probed = if has_server { self.probe_server(target).await? } else { Probed::default() };
        self.trials().try_workers(target, &ProposedVariables::default()).await?;
        if has_server {
            self.warm_up(target).await;
        }
        Ok(probed)
    }

    #[boxed]
    async fn probe_server(&self, target: &Target) -> Result<Probed, Failure> {
        let (start_time, response) = self.first_response(target).await?;
        let visit = FirstVisit::new(&self.0.launcher, &target.action, Server::OfVersion(self, target));
        let status = if target.app.probe.is_some() {
            visit.check_host_names().await?;
            response.status
        } else {
            visit.check_first_page(response).await?
        };
        Ok(Probed { start_time, status: Some(status) })
    }

    /// The server's start time, and its response to the configured probe once that passes, or else to `GET /`.
    async fn first_response(&self, target: &Target) -> Result<(Duration, Response), Failure> {
        let path = target.app.probe.as_deref();
        let is_configured = path.is_some();
        let mut probe = Probe::new(&self.0.launcher, &target.action, path.unwrap_or("/"));
        let mut upstream = self.connect(target, Reuse::Never).await?;
        let start_time = upstream.start_time().unwrap_or_default();
        // The container may be an old one, so it need not have passed the gate just now.
        let deadline = Instant::now() + start_timeout(&target.action);
        loop {
            let response = attempt(deadline, exchange(&mut upstream, &probe.request())).await;
            let outcome = response.as_ref().map(|response| response.status).map_err(|error| *error);
            let exit = match response {
                Ok(response) if !is_configured || response.status < 400 => return Ok((start_time, response)),
                Ok(_) => None,
                Err(_) if upstream.is_peer_lost().await => {
                    return Err(Failure::unavailable(PEER_LOST));
                }
                Err(_) => upstream.exit().await,
            };
            let may_retry = is_configured && Instant::now() < deadline;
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
}
