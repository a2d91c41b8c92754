//! The role that each route needs.

use actix_web::http::Method;
use protocol::{EntityName, ErrorCode, annotations};
use whisp_entities::auth::{Access, Role};

use super::{error::ApiError, extract::Call};

/// The lowest role that may call `path`, which follows the namespace. What is not listed is for owners.
pub(super) fn needed(method: &Method, path: &[&str]) -> Role {
    let Some((collection, rest)) = path.split_first() else { return Role::Owner };
    match (method, *collection, rest) {
        (&Method::DELETE, "maps", _) | (_, "maps", [_, "cancel"]) => Role::Deployer,
        (&Method::GET, "maps", [] | [_]) => Role::Viewer,
        (_, "maps", _) => Role::Invoker,
        (&Method::POST, "actions" | "triggers", _) | (&Method::GET, "activations", [_, "result"]) => Role::Invoker,
        (
            &Method::GET,
            "actions" | "packages" | "triggers" | "rules" | "feeds" | "incidents" | "notifications" | "versions"
            | "canaries" | "builds" | "secrets" | "activations" | "active-activations" | "activationsearch"
            | "activationstats" | "livelogs" | "logsearch" | "apps" | "appstats" | "hosts" | "apis" | "apiusage"
            | "apilogs" | "apikeys" | "apisharing" | "sharedapis" | "scales" | "tasks" | "usage" | "limits"
            | "rollouts" | "schedules" | "ingress" | "ordering-keys" | "uploads" | "metrics",
            _,
        ) => Role::Viewer,
        // Dead letters show their payloads and builds may print variables, so reading them needs this role too.
        (
            _,
            "actions" | "packages" | "triggers" | "rules" | "versions" | "canaries" | "secrets" | "activations"
            | "scales" | "tasks" | "checks" | "dead-letters" | "incidents" | "notifications" | "app-trials"
            | "buildlogs" | "uploads" | "schedules" | "rollouts" | "hosts" | "apikeys" | "apisharing" | "ingress"
            | "restarts",
            _,
        ) => Role::Deployer,
        _ => Role::Owner,
    }
}

/// # Errors
/// 403 if the key's role is below `needed`.
pub(super) fn require(access: &Access, needed: Role) -> Result<(), ApiError> {
    if access.role >= needed {
        return Ok(());
    }
    let text = format!(
        "This request needs the role '{needed}', but the key has the role '{}'. An owner can create another key with \
         `whisp key create`.",
        access.role
    );
    Err(ApiError::new(ErrorCode::Forbidden, text))
}

/// A feed action creates, shows and deletes feeds, so calling one counts as deploying. The invoker checks those that
/// a flow or rule reaches, when they start.
///
/// # Errors
/// 403
pub(super) fn check_action(call: &Call, action: &protocol::entity::Action) -> Result<(), ApiError> {
    if call.access.role < Role::Deployer && annotations::is_feed(&action.annotations) {
        return require(&call.access, Role::Deployer);
    }
    Ok(())
}

/// The refusal of [`check_action`], if `path` invokes a feed action. It names a higher role than the route's own.
pub(super) async fn feed_action_refusal(call: &Call, namespace: EntityName, path: &[&str]) -> Option<ApiError> {
    let name = match (call.method(), path) {
        (&Method::POST, &["actions", name]) => call.entity(namespace, None, name).ok()?,
        (&Method::POST, &["actions", package, name]) => call.entity(namespace, Some(package), name).ok()?,
        _ => return None,
    };
    let action = call.state.entities.resolve(&call.caller.namespace, &name).await.ok()?;
    check_action(call, &action.action).err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_routes_are_for_owners() {
        for method in [Method::GET, Method::PUT, Method::POST, Method::DELETE] {
            assert_eq!(needed(&method, &["future"]), Role::Owner);
            assert_eq!(needed(&method, &["keys", "actions"]), Role::Owner);
        }
    }
}
