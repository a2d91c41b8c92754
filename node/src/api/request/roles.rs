//! Refuses a key whose role is too low.

use protocol::{ErrorCode, FullyQualifiedName, annotations};
use whisp_entities::{
    auth::{Access, Role},
    resolved::ResolvedAction,
};
use whisp_public_api::routes::RouteTable;

use super::{error::ApiError, extract::Call};

/// # Errors
/// 403 if the key's role is below that of `route`.
pub(crate) fn require_for(access: &Access, route: impl RouteTable) -> Result<(), ApiError> {
    route.spec().role.map_or(Ok(()), |needed| require(access, needed))
}

/// # Errors
/// 403 if the key's role is below `needed`.
fn require(access: &Access, needed: Role) -> Result<(), ApiError> {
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
pub(crate) fn check_action(call: &Call, action: &protocol::entity::Action) -> Result<(), ApiError> {
    if call.access.role < Role::Deployer && annotations::is_feed(&action.annotations) {
        return require(&call.access, Role::Deployer);
    }
    Ok(())
}

/// For a request that has chosen the version `pinned` of `name`.
///
/// # Errors
/// 403 if only a deployer may choose that version.
pub(crate) async fn check_pinned(
    call: &Call,
    name: &FullyQualifiedName,
    pinned: &ResolvedAction,
) -> Result<(), ApiError> {
    let entities = &call.state.entities;
    if call.access.role >= Role::Deployer
        || entities.resolve(&call.caller.namespace, name).await?.offers_to_every_role(pinned, entities)
    {
        return Ok(());
    }
    let text = format!(
        "Version {} is out of service, so it needs the role '{}', but the key has the role '{}'. The annotation \
         'keep-versions' opens an action's earlier versions to all roles.",
        pinned.action.version,
        Role::Deployer,
        call.access.role
    );
    Err(ApiError::new(ErrorCode::Forbidden, text))
}

/// The refusal of [`check_action`], if `name` is a feed action. It names a higher role than an invocation's own.
pub(crate) async fn feed_action_refusal(call: &Call, name: FullyQualifiedName) -> Option<ApiError> {
    let action = call.state.entities.resolve(&call.caller.namespace, &name).await.ok()?;
    check_action(call, &action.action).err()
}
