//! Finds the actions that a call is known to reach before it has started.

use std::{collections::HashSet, sync::Arc};

use protocol::{EntityName, entity::Exec};
use whisp_entities::{Entities, resolved::ResolvedAction};

pub(crate) struct KnownStep {
    pub action: Arc<ResolvedAction>,
    /// Whether it gets the input of the call unchanged.
    pub is_first: bool,
}

/// `action` and, if it is a sequence, its components at any depth, with both versions of a canary. The components of a
/// conductor are not known, and missing ones are left out.
pub(crate) async fn known_steps(
    entities: &Entities,
    caller: &EntityName,
    action: &Arc<ResolvedAction>,
) -> Vec<KnownStep> {
    let mut pending = vec![KnownStep { action: Arc::clone(action), is_first: true }];
    let (mut seen, mut found) = (HashSet::new(), Vec::new());
    while let Some(step) = pending.pop() {
        if let Exec::Sequence { components } = &step.action.action.exec {
            for (place, name) in components.iter().enumerate() {
                let is_first = step.is_first && place == 0;
                if seen.insert((name.clone(), is_first))
                    && let Ok(action) = entities.resolve(caller, name).await
                {
                    let versions = action.stable_version().cloned().into_iter().chain([action]);
                    pending.extend(versions.map(|action| KnownStep { action, is_first }));
                }
            }
        }
        found.push(step);
    }
    found
}

/// The built-in actions with credentials that get the input of a call of `action` unchanged, and so could be told where
/// to send them.
pub(crate) async fn connecting_first_steps(
    entities: &Entities,
    caller: &EntityName,
    action: &Arc<ResolvedAction>,
) -> Vec<Arc<ResolvedAction>> {
    let steps = known_steps(entities, caller, action).await;
    steps.into_iter().filter(KnownStep::is_connecting).map(|step| step.action).collect()
}

impl KnownStep {
    /// Whether it is one of the [`connecting_first_steps`].
    pub fn is_connecting(&self) -> bool {
        self.is_first && self.action.connection().is_some()
    }
}
