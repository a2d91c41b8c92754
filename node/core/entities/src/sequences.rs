//! Validation of a sequence's components, when it is written and when it is invoked.
//!
//! Source: apache/openwhisk `Actions.scala`, `checkSequenceActionLimits`.

use std::collections::HashMap;

use protocol::{EntityName, FullyQualifiedName, entity::Exec, messages};

use super::{Entities, EntityError, Source, references, resolved::ResolvedAction, versions::stable_version};

/// OpenWhisk's message, which clients look for, followed by the component's name.
pub fn component_missing(component: &FullyQualifiedName) -> String {
    format!("{} {}/{component}'.", messages::SEQUENCE_COMPONENT_MISSING, messages::phrases::NO_STEP)
}

impl Entities {
    /// Checks that `caller` may use `components`, which need not exist.
    ///
    /// # Errors
    /// Too many (400), or as [`references::check_access`].
    pub(super) async fn check_component_access(
        &self,
        caller: &EntityName,
        components: &[FullyQualifiedName],
    ) -> Result<(), EntityError> {
        if components.len() > self.0.limits.sequence_length as usize {
            return Err(EntityError::bad_request(messages::SEQUENCE_TOO_LONG));
        }
        let (caller, components) = (caller.clone(), components.to_vec());
        self.reading_twice(move |entities| references::check_access(&entities.0.meta, &caller, &components)).await
    }

    /// Checks that `components` exist, are few enough when inlined, and do not lead back to the sequence `name`.
    ///
    /// # Errors
    /// 400 with OpenWhisk's text.
    pub(super) async fn check_sequence(
        &self,
        name: &FullyQualifiedName,
        components: &[FullyQualifiedName],
    ) -> Result<(), EntityError> {
        if components.is_empty() {
            return Err(EntityError::bad_request(messages::SEQUENCE_EMPTY));
        }
        let (name, components) = (name.clone(), components.to_vec());
        self.reading_twice(move |entities| entities.check_components(&name, &components, Missing::Refuse)).await
    }

    /// The part of [`Self::check_sequence`] that blocks on the store.
    pub(super) fn check_components(
        &self,
        name: &FullyQualifiedName,
        components: &[FullyQualifiedName],
        missing: Missing,
    ) -> Result<(), EntityError> {
        let mut inliner = Inliner {
            source: &self.0.meta,
            caller: &name.path.namespace,
            limit: self.0.limits.sequence_length as usize,
            enclosing: vec![name.clone()],
            visited: HashMap::new(),
        };
        inliner.sequence(components, 0, missing).map(drop)
    }

    /// Checks that `caller` may invoke the direct components of `action`, if it is a sequence. A missing component is
    /// no error here: it fails the activation.
    ///
    /// # Errors
    /// As [`references::check_access`] and [`ResolvedAction::check_reference`].
    pub async fn check_invocation(&self, caller: &EntityName, action: &ResolvedAction) -> Result<(), EntityError> {
        let Exec::Sequence { components } = &action.action.exec else { return Ok(()) };
        for component in components {
            // Resolving is cached, so only a failure reads the store.
            let Ok(resolved) = self.resolve(caller, component).await else {
                let (caller, components) = (caller.clone(), components.clone());
                let check = move |entities: &Self| references::check_access(&entities.0.meta, &caller, &components);
                return self.reading(check).await;
            };
            resolved.check_reference(caller, component, action.revision)?;
        }
        Ok(())
    }
}

/// How a traversal treats a component that does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Missing {
    Refuse,
    /// For a version that is in service already: its missing component fails activations, but must not block the writes
    /// that replace it.
    Skip,
}

/// What an action adds to a sequence when it is inlined. During a canary, the maximum over both versions.
#[derive(Debug, Clone, Copy, Default)]
struct Extent {
    actions: usize,
    /// Levels of sequences.
    depth: usize,
}

/// A depth-first traversal of nested sequences, through both versions of every canary.
struct Inliner<'a, S> {
    source: &'a S,
    caller: &'a EntityName,
    /// Bounds the number of actions and the depth.
    limit: usize,
    enclosing: Vec<FullyQualifiedName>,
    /// Without it, nested canaries would double the work at each level.
    visited: HashMap<(FullyQualifiedName, Missing), Extent>,
}

impl<S: Source> Inliner<'_, S> {
    /// The extent of a sequence of `components` that `before` actions precede.
    fn sequence(
        &mut self,
        components: &[FullyQualifiedName],
        before: usize,
        missing: Missing,
    ) -> Result<Extent, EntityError> {
        let mut total = Extent::default();
        for component in components {
            let extent = match (self.component(component, before + total.actions, missing)?, missing) {
                (Some(extent), _) => extent,
                (None, Missing::Skip) => continue,
                (None, Missing::Refuse) => return Err(EntityError::bad_request(component_missing(component))),
            };
            total = Extent { actions: total.actions + extent.actions, depth: total.depth.max(extent.depth) };
            if before + total.actions > self.limit || self.enclosing.len() + total.depth > self.limit {
                return Err(EntityError::bad_request(messages::SEQUENCE_TOO_LONG));
            }
        }
        Ok(Extent { depth: total.depth + 1, ..total })
    }

    /// `None` if the action does not exist.
    fn component(
        &mut self,
        name: &FullyQualifiedName,
        before: usize,
        missing: Missing,
    ) -> Result<Option<Extent>, EntityError> {
        let Some(stored_as) = references::provider(self.source, self.caller, name)? else { return Ok(None) };
        if self.enclosing.contains(&stored_as) {
            return Err(EntityError::bad_request(messages::SEQUENCE_CYCLIC));
        }
        let key = (stored_as.clone(), missing);
        if let Some(extent) = self.visited.get(&key) {
            return Ok(Some(*extent));
        }
        let Some(current) = references::action(self.source, self.caller, &stored_as)? else { return Ok(None) };
        let stable = stable_version(self.source, &stored_as)?;
        self.enclosing.push(stored_as);
        let mut extent = self.version(&current.exec, before, missing)?;
        if let Some(stable) = stable {
            let other = self.version(&stable.exec, before, Missing::Skip)?;
            extent = Extent { actions: extent.actions.max(other.actions), depth: extent.depth.max(other.depth) };
        }
        self.enclosing.pop();
        self.visited.insert(key, extent);
        Ok(Some(extent))
    }

    /// The extent of one version of the innermost enclosing action.
    fn version(&mut self, exec: &Exec, before: usize, missing: Missing) -> Result<Extent, EntityError> {
        match exec {
            Exec::Managed { .. } | Exec::Blackbox { .. } => Ok(Extent { actions: 1, depth: 0 }),
            Exec::Sequence { .. } if self.enclosing.len() > self.limit => {
                Err(EntityError::bad_request(messages::SEQUENCE_TOO_LONG))
            }
            Exec::Sequence { components } => self.sequence(components, before, missing),
        }
    }
}
