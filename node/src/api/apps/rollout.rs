//! `POST …/rollouts/[{package}/]{name}?version=`: starts the current version of an app, probes it, and lets the outcome
//! decide its canary.

use std::time::Duration;

use actix_web::{HttpResponse, http::StatusCode};
use protocol::{ErrorCode, app::Form};
use serde_json::json;
use whisp_entities::{
    resolved::ResolvedAction,
    versions::{Selector, Verdict, Weight},
};
use whisp_invoke::apps::{Apps, Failure, FailureKind, Reuse, Target};

use super::{AppService, exchange::Exchange, proxy, request};
use crate::api::{error::ApiError, extract::Call, respond, versions::pinned_version};

/// How long a named probe may fail after the port has opened, and how often it is tried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// 200 it serves · 409 it is not the current version · 502 it failed, and its canary was aborted · 503 it could not be
/// tried, and its canary was aborted.
pub(super) async fn roll_out(
    call: &Call,
    service: &AppService,
    current: &ResolvedAction,
) -> Result<HttpResponse, ApiError> {
    let (name, revision, version) = (current.action.fqn(), current.revision, current.action.version);
    let wanted = pinned_version(call)?.ok_or_else(|| ApiError::query("version", "it is required"))?;
    if ![Selector::Version(version), Selector::Revision(revision)].contains(&wanted) {
        return Err(ApiError::new(ErrorCode::Conflict, format!("The current version is {version}, not {wanted}.")));
    }
    let weight: Option<Weight> = call.query.parsed_unless_absent("weight", Weight::EXPECTED)?;
    let probed = async {
        let target = service.apps.target(&name, Some(Selector::Revision(revision))).await?;
        service.files.check(&call.state.entities, &target).await?;
        if target.app.form == Form::Static {
            return Ok(Probed::default());
        }
        probe(&service.apps, &target).await
    };
    let probed = probed.await;
    let verdict = if probed.is_ok() { weight.map_or(Verdict::Promote, Verdict::Shift) } else { Verdict::Abort };
    call.state.entities.end_rollout(name, revision, verdict).await?;
    Ok(match probed {
        Ok(Probed { start_time, status }) => {
            respond::ok(&json!({ "version": version, "startMs": start_time.as_millis() as u64, "probeStatus": status }))
        }
        Err(Failure { kind, cause, output }) => {
            let status = if kind == FailureKind::Unavailable {
                StatusCode::SERVICE_UNAVAILABLE
            } else {
                StatusCode::BAD_GATEWAY
            };
            respond::json(status, &json!({ "error": cause, "code": call.transaction, "output": output }))
        }
    })
}

#[derive(Default)]
struct Probed {
    start_time: Duration,
    /// `None` for a static site.
    status: Option<u16>,
}

/// Without a named probe any response will do, because an app need not serve `GET /`. But there must be one: a server
/// such as gunicorn opens its port before it loads the app.
async fn probe(apps: &Apps, target: &Target) -> Result<Probed, Failure> {
    let path = target.app.probe.as_deref();
    let (mut start_time, mut deadline) = (None, None);
    loop {
        let upstream = apps.connect(target, Reuse::Never).await?;
        start_time = start_time.or(upstream.start_time());
        let deadline = *deadline.get_or_insert_with(|| tokio::time::Instant::now() + PROBE_TIMEOUT);
        let head = request::own(path.unwrap_or("/"), "user-agent: whisp-probe\r\nconnection: close\r\n");
        let mut exchange = Exchange::new(upstream, head, None, None);
        let failure = match exchange.head(target.timeout().max(PROBE_TIMEOUT)).await.map(|head| head.status().as_u16())
        {
            Err(broken) => proxy::failure(broken, &exchange.upstream, target).await,
            Ok(status) => match path {
                Some(_) if status >= 400 && tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep(PROBE_INTERVAL).await;
                    continue;
                }
                Some(path) if status >= 400 => {
                    Failure::new(FailureKind::DidNotStart, format!("The probe {path} answered {status}."))
                }
                _ => return Ok(Probed { start_time: start_time.unwrap_or_default(), status: Some(status) }),
            },
        };
        return Err(Failure { output: target.action.mask_lines(exchange.upstream.last_output().await), ..failure });
    }
}
