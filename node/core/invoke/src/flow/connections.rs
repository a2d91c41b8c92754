//! Finds the built-in actions that get the input of a call unchanged, and so could be told where to send a credential.

use std::{collections::HashSet, sync::Arc};

use protocol::{EntityName, entity::Exec};
use whisp_entities::{Entities, resolved::ResolvedAction};

/// The built-in actions with credentials that `action` is or begins with. A canary among nested sequences can make that
/// more than one.
pub(crate) async fn connecting_first_steps(
    entities: &Entities,
    caller: &EntityName,
    action: &Arc<ResolvedAction>,
) -> Vec<Arc<ResolvedAction>> {
    let (mut pending, mut seen, mut found) = (vec![Arc::clone(action)], HashSet::new(), Vec::new());
    while let Some(action) = pending.pop() {
        if action.connection().is_some() {
            found.push(action);
        } else if let Exec::Sequence { components } = &action.action.exec
            && let Some(first) = components.first()
            && seen.insert(first.clone())
            && let Ok(first) = entities.resolve(caller, first).await
        {
            pending.extend(first.stable_version().cloned());
            pending.push(first);
        }
    }
    found
}
