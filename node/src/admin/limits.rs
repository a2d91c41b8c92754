//! `POST /limits/set` and `/limits/get`. A limit outside the system's range is stored and shown with a warning, because
//! that range can change.

use actix_web::web::{Data, Json, Query};
use protocol::{
    ByteSize,
    limits::{Bounds, CONCURRENCY, LOGS, LimitNames, MEMORY, SystemLimits, TIMEOUT},
    size::SizeText,
};
use serde::{Deserialize, Serialize};
use whisp_admin_api::{LimitsStored, LimitsUpdate, OfNamespace, SetLimits};
use whisp_entities::auth::LimitReview;

use super::{AdminState, Answer};

#[derive(Deserialize)]
pub(super) struct Wanted {
    /// Earlier clients refuse a response with this member.
    #[serde(default)]
    warnings: bool,
}

#[derive(Serialize)]
pub(super) struct Reviewed {
    #[serde(flatten)]
    limits: LimitsUpdate,
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<Vec<String>>,
}

pub(super) async fn get(
    admin: Data<AdminState>,
    wanted: Query<Wanted>,
    request: Json<OfNamespace>,
) -> Answer<Reviewed> {
    let limits = admin.users.limits(&request.namespace).await?;
    let warnings = wanted.warnings.then(|| warnings(&limits, &admin.diagnosis.settings.current().limits));
    Ok(Json(Reviewed { limits, warnings }))
}

pub(super) async fn set(admin: Data<AdminState>, request: Json<SetLimits>) -> Answer<LimitsStored> {
    admin.users.set_limits(&request.namespace, &request.limits).await?;
    let config = admin.diagnosis.settings.current();
    let review = LimitReview { users: &admin.users, namespace: &request.namespace };
    let mut warnings = warnings(&request.limits, &config.limits);
    warnings.extend(review.missing_user().await);
    warnings.extend(review.excluded_actions(config.limits.clone()).await);
    Ok(Json(LimitsStored { warnings }))
}

fn warnings(update: &LimitsUpdate, system: &SystemLimits) -> Vec<String> {
    let mut warnings = Vec::new();
    for (names, min, max, bounds) in [
        (MEMORY, update.min_action_memory, update.max_action_memory, system.memory_mb),
        (TIMEOUT, update.min_action_timeout, update.max_action_timeout, system.timeout_ms),
        (LOGS, update.min_action_logs, update.max_action_logs, system.logs_mb),
        (CONCURRENCY, update.min_action_concurrency, update.max_action_concurrency, system.concurrency),
    ] {
        warnings.extend(min.and_then(|min| out_of_bounds(names, "min", min, bounds)));
        warnings.extend(max.and_then(|max| out_of_bounds(names, "max", max, bounds)));
    }
    for (name, size, setting, allowed) in [
        ("maxParameterSize", &update.max_parameter_size, "limits.parameter_size", system.parameters),
        ("maxPayloadSize", &update.max_payload_size, "limits.payload_size", system.payload),
        ("truncationSize", &update.truncation_size, "limits.truncation_size", system.truncation),
    ] {
        warnings.extend(size.as_deref().and_then(|size| oversized(name, size, setting, allowed)));
    }
    warnings
}

/// `side` is `min` or `max`.
fn out_of_bounds(names: LimitNames, side: &str, value: u32, bounds: Bounds) -> Option<String> {
    let bound = value.clamp(bounds.min, bounds.max);
    if bound == value {
        return None;
    }
    let LimitNames { unit, setting, of_namespace, .. } = names;
    let crossed = if value > bound { "max" } else { "min" };
    let effect = if crossed == side { "has no effect" } else { "allows no action" };
    Some(format!(
        "{side}{of_namespace} {value} {effect} while the cluster's setting {setting}.{crossed} is {bound}{unit}"
    ))
}

fn oversized(name: &str, size: &str, setting: &str, allowed: ByteSize) -> Option<String> {
    let is_oversized = size.parse::<SizeText>().is_ok_and(|size| size.size() > allowed);
    is_oversized.then(|| {
        format!("{name} {size} has no effect while the cluster's setting {setting} is {} bytes", allowed.bytes())
    })
}
