//! `POST …/restarts/[{package}/]{name}`: replaces the containers of a function on all nodes. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::{FullyQualifiedName, entity::Exec};
use whisp_invoke::{ActionRestarts, Restarted};
use whisp_public_api::bodies::versions::RestartedFunction;

use crate::api::request::{error::ApiError, extract::Call, respond};

/// 200 · 400 no function · 403 not the caller's · 404 · 503 a node was not reached.
pub(crate) async fn post(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    let entities = &call.state.entities;
    call.check_home(&name).await?;
    let action = entities.resolve(&call.caller.namespace, &name).await?;
    let stored = action.action.fqn();
    let refusal = match &action.action.exec {
        Exec::Sequence { .. } => Some("A sequence has no containers; restart its actions.".to_owned()),
        _ if action.app.is_some() => Some("This action is an app; restart it with `whisp app restart`.".to_owned()),
        _ if stored != name => {
            Some(format!("The package is a binding; its provider restarts the action as /{stored}."))
        }
        _ => None,
    };
    if let Some(text) = refusal {
        return Err(ApiError::bad_request(text));
    }
    let restarted = ActionRestarts(&call.state.invoker).restart(&stored).await;
    let Restarted { containers, missed } = restarted.map_err(ApiError::unavailable)?;
    if !missed.is_empty() {
        let nodes = missed.join(". ");
        let text = format!("{nodes}. Only the other nodes have replaced their containers ({containers}).");
        return Err(ApiError::unavailable(text));
    }
    Ok(respond::ok(&RestartedFunction { containers }))
}
