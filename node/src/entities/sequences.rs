//! Validation of a sequence's components, when it is written and when it is invoked.
//!
//! Source: apache/openwhisk `Actions.scala`, `checkSequenceActionLimits`.

use protocol::{EntityName, FullyQualifiedName, entity::Exec, messages};

use super::{Entities, EntityError, Source, references, resolved::ResolvedAction};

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
        self.reading_twice(move |entities| entities.check_components(&name, &components)).await
    }

    /// The part of [`Self::check_sequence`] that blocks on the store.
    pub(super) fn check_components(
        &self,
        name: &FullyQualifiedName,
        components: &[FullyQualifiedName],
    ) -> Result<(), EntityError> {
        let limit = self.0.limits.sequence_length as usize;
        Inliner { source: &self.0.meta, limit, enclosing: vec![name.clone()], actions: 0 }
            .visit(&name.path.namespace, components)
    }

    /// Checks that `caller` may invoke the direct components of `action`, if it is a sequence. A missing component is
    /// no error here: it fails the activation.
    ///
    /// # Errors
    /// As [`references::check_access`].
    pub(crate) async fn check_invocation(
        &self,
        caller: &EntityName,
        action: &ResolvedAction,
    ) -> Result<(), EntityError> {
        let Exec::Sequence { components } = &action.action.exec else { return Ok(()) };
        for component in components {
            // Resolving is cached, so only a failure reads the store.
            if self.resolve(caller, component).await.is_err() {
                let (caller, components) = (caller.clone(), components.clone());
                let check = move |entities: &Self| references::check_access(&entities.0.meta, &caller, &components);
                return self.reading(check).await;
            }
        }
        Ok(())
    }
}

/// A depth-first traversal of nested sequences.
struct Inliner<'a, S> {
    source: &'a S,
    /// Bounds the number of actions and the depth, and so the work of the traversal.
    limit: usize,
    enclosing: Vec<FullyQualifiedName>,
    actions: usize,
}

impl<S: Source> Inliner<'_, S> {
    fn visit(&mut self, caller: &EntityName, components: &[FullyQualifiedName]) -> Result<(), EntityError> {
        let missing = || EntityError::bad_request(messages::SEQUENCE_COMPONENT_MISSING);
        for component in components {
            let stored_as = references::provider(self.source, caller, component)?.ok_or_else(missing)?;
            if self.enclosing.contains(&stored_as) {
                return Err(EntityError::bad_request(messages::SEQUENCE_CYCLIC));
            }
            match references::action(self.source, caller, &stored_as)?.ok_or_else(missing)?.exec {
                Exec::Sequence { components } if self.enclosing.len() < self.limit => {
                    self.enclosing.push(stored_as);
                    self.visit(caller, &components)?;
                    self.enclosing.pop();
                }
                Exec::Managed { .. } | Exec::Blackbox { .. } if self.actions < self.limit => self.actions += 1,
                _ => return Err(EntityError::bad_request(messages::SEQUENCE_TOO_LONG)),
            }
        }
        Ok(())
    }
}
