//! Tells the reader of an entity which of the namespaces that it calls were purged after it was written.
//!
//! A client that writes back what it has read would otherwise lead a dead [`Reference`] to the name's next user.

use std::collections::BTreeSet;

use bytes::Bytes;
use protocol::{
    EntityName, ErrorCode, FullyQualifiedName, Revision,
    entity::{Action, Entity, Exec, Parameters},
    purge::PurgeMarker,
};
use whisp_plan::quoted_names::named_namespaces;

use super::reference::Reference;
use crate::{Entities, EntityError, Source, resolved::ResolvedAction};

/// The purged namespaces of what the namespace `user` calls.
#[derive(Clone, Copy)]
pub struct PurgedNamespaces<'a> {
    pub entities: &'a Entities,
    pub user: &'a EntityName,
}

impl PurgedNamespaces<'_> {
    /// Those of `names`, which were stored at `written_at`.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn of_names(
        self,
        names: &[FullyQualifiedName],
        written_at: Revision,
    ) -> Result<Vec<String>, EntityError> {
        let mut purged = BTreeSet::new();
        for name in names {
            match (Reference { name, user: self.user, written_at }).check(self.entities).await {
                Err(EntityError::Refused(..)) => drop(purged.insert(name.path.namespace.to_string())),
                checked => checked?,
            }
        }
        Ok(Vec::from_iter(purged))
    }

    /// That of the action of the rule `name`.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn of_rule(self, name: FullyQualifiedName) -> Result<Vec<String>, EntityError> {
        match self.entities.reading(move |entities| entities.0.meta.entity(&name)).await? {
            Some((written_at, Entity::Rule(rule))) => self.of_names(&[rule.action], written_at).await,
            _ => Ok(Vec::new()),
        }
    }

    /// Those of a sequence's components, or those that a conductor's `code` or parameters name.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn of_action(self, action: &ResolvedAction, code: Option<Bytes>) -> Result<Vec<String>, EntityError> {
        if let Exec::Sequence { components } = &action.action.exec {
            return self.of_names(components, action.revision).await;
        }
        if !action.action.is_conductor() {
            return Ok(Vec::new());
        }
        self.of_conductor(action.parameters_shown_to(self.user), code, action.revision).await
    }

    /// Refuses to store `action` again if it is a conductor that names a namespace which was purged after `written_at`.
    pub(crate) async fn check_conductor(
        self,
        action: Action,
        inline_code: Option<Bytes>,
        written_at: Revision,
    ) -> Result<(), EntityError> {
        if !action.is_conductor() {
            return Ok(());
        }
        let code = match (inline_code, action.exec.code()) {
            (None, Some(blob)) => Some(self.entities.0.blobs.read(blob).await?),
            (code, _) => code,
        };
        let purged = self.of_conductor(action.parameters, code, written_at).await?;
        let Some(namespace) = purged.first() else { return Ok(()) };
        let text = format!(
            "The namespace '{namespace}' was purged after this version named it, and may belong to somebody else now. \
             To use it anyway, update the action with that version's code."
        );
        Err(EntityError::refused(ErrorCode::Forbidden, text))
    }

    async fn of_conductor(
        self,
        parameters: Parameters,
        code: Option<Bytes>,
        written_at: Revision,
    ) -> Result<Vec<String>, EntityError> {
        let user = self.user.clone();
        let search = move |entities: &Entities| {
            let markers = entities.0.groups.documents::<PurgeMarker>("");
            let mut markers = markers.map_err(|error| EntityError::Unavailable(error.to_string()))?;
            markers.retain(|(namespace, marker)| marker.revision >= written_at && namespace != user.as_str());
            let purged: Vec<String> = markers.into_iter().map(|(namespace, _)| namespace).collect();
            if purged.is_empty() {
                return Ok(purged);
            }
            let values = parameters.0.iter().map(|parameter| parameter.value.as_str().as_bytes());
            Ok(named_namespaces(&purged, values.chain(code.as_deref())))
        };
        self.entities.reading(search).await
    }
}
