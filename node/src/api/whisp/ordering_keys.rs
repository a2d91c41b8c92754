//! `…/ordering-keys`: the ordering keys of the caller's own namespace that have unfinished work.

use actix_web::HttpResponse;
use protocol::{
    EntityName, ErrorCode, FullyQualifiedName,
    cancel::ActiveState,
    ordering::{OrderingKeys, status::KeyQuery},
};
use whisp_public_api::bodies::activations::OrderingKey;

use super::active;
use crate::{
    admin::problems::node_name,
    api::request::{error::ApiError, extract::Call, respond},
};

/// The end of the last page, which bounds the shard's reply.
const MAX_LISTED: usize = 1000;

/// `GET ?name=&key=&limit=&skip=&count=`: 200 list or count, the key with the oldest work first · 400 · 403 · 503.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let paging = call.query.paging(&call.state, "ordering keys")?;
    if paging.skip >= MAX_LISTED {
        return Err(ApiError::query("skip", format!("only the oldest {MAX_LISTED} ordering keys can be listed")));
    }
    let query = KeyQuery {
        namespace: namespace.clone(),
        action: stored_action_name(call, &namespace).await?,
        key: call.query.get("key").and_then(|key| OrderingKeys::single(key).as_slice().first().cloned()),
        limit: if paging.count { 0 } else { MAX_LISTED.min(paging.skip + paging.limit) as u32 },
    };
    let page = call.state.activations.ordering_keys(query).await?;
    if paging.count {
        return Ok(respond::count("keys", paging.counted(page.keys)));
    }
    let limit = call.state.invoker.ordering_limit(&namespace).await?;
    // Without the table, a node is named by its id.
    let nodes = call.state.groups.node_table().map(|table| table.value).unwrap_or_default();
    let documents = page.oldest.iter().skip(paging.skip).map(|status| OrderingKey {
        action: format!("/{}", status.action),
        key: status.key.clone(),
        count: status.count,
        limit,
        since: status.since_ms,
        attempt: status.attempt,
        node: match status.head.state {
            ActiveState::Running { node, .. } => Some(node_name(&nodes, node)),
            ActiveState::Queued | ActiveState::Backoff { .. } | ActiveState::RateLimited => None,
        },
        head: active::describe(&namespace, &status.head, status.waits_for.as_ref()),
    });
    Ok(respond::ok(&documents.collect::<Vec<_>>()))
}

/// The action in the parameter `name`, `[/namespace/][package/]action`, with a binding replaced by its package.
async fn stored_action_name(call: &Call, namespace: &EntityName) -> Result<Option<FullyQualifiedName>, ApiError> {
    let Some(text) = call.query.get("name") else { return Ok(None) };
    let qualified = if text.starts_with('/') { text.to_owned() } else { format!("/{namespace}/{text}") };
    let name = FullyQualifiedName::parse(&qualified).map_err(|error| ApiError::query("name", error))?;
    let name = name.resolved_in(namespace);
    match call.state.entities.resolve(namespace, &name).await {
        Ok(resolved) => Ok(Some(resolved.action.fqn())),
        // Accepted work outlives its action, and the sharing of its package.
        Err(error) if matches!(error.code(), ErrorCode::NotFound | ErrorCode::Forbidden | ErrorCode::Conflict) => {
            Ok(Some(name))
        }
        Err(error) => Err(error.into()),
    }
}
