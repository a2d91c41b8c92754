//! The history that nobody has configured, and how it makes room for the other writes of its namespace.

use std::ops::ControlFlow;

use protocol::{
    EntityName, FullyQualifiedName, codec,
    command::{MetaKey, MetaOp, MetaTxn},
    document::Table,
    entity::{
        Action, Entity,
        history::{History, VersionId, archive_keys},
    },
    large_file::chunks_of,
};
use serde_json::{Map, Value};

use super::{Retention, Versions};
use crate::{Entities, EntityError, rollouts::is_app};

/// The annotation of `whisp deploy`, and its member that asks for history where other functions have none.
const MARKER: &str = protocol::deployment::ANNOTATION;
const HISTORY: &str = "history";

pub(super) fn is_marked(action: &Action) -> bool {
    marker(action).is_some_and(|marker| marker.get(HISTORY) == Some(&Value::Bool(true)))
}

fn marker(action: &Action) -> Option<Map<String, Value>> {
    action.annotations.get(MARKER)?.read().ok()
}

/// Keeps history on when `restored`, which may be older than the marker, replaces `current`.
pub(super) fn inherit(restored: &mut Action, current: &Action) {
    if is_marked(current) && !is_marked(restored) {
        let mut marker = marker(restored).or_else(|| marker(current)).unwrap_or_default();
        marker.insert(HISTORY.to_owned(), true.into());
        restored.annotations.set(MARKER, Value::Object(marker));
    }
}

/// The earlier versions of a namespace's actions that yield to its quota.
#[derive(Default)]
pub(crate) struct ExpendableVersions {
    functions: Vec<Versions>,
    /// Oldest first, each with the index of its function.
    versions: Vec<(VersionId, usize)>,
}

impl ExpendableVersions {
    /// Leaves out the entity that is being `written`, whose own transaction edits its history. An upload writes none.
    /// Blocks on the store.
    pub fn read(
        entities: &Entities,
        namespace: &EntityName,
        written: Option<&FullyQualifiedName>,
    ) -> Result<Self, EntityError> {
        let mut expendable = Self::default();
        for name in actions_with_history(entities, namespace)?.iter().filter(|name| Some(*name) != written) {
            let function = match entities.with_versions(name, Ok) {
                // The action has been deleted meanwhile.
                Err(EntityError::Refused(..)) => continue,
                read => read?,
            };
            let action = &function.current;
            // An upload precedes the update that would trim its app's history, and names no app.
            let yields = !is_app(action)
                || written.is_none() && !chunks_of(action).is_empty() && function.edit.check_no_rollout().is_ok();
            if !yields || matches!(Retention::of(entities, action), Retention::Requested(_)) {
                continue;
            }
            let index = expendable.functions.len();
            expendable.versions.extend(function.edit.expendable().into_iter().map(|id| (id, index)));
            expendable.functions.push(function);
        }
        expendable.versions.sort_by_key(|(id, _)| id.revision);
        Ok(expendable)
    }

    /// The transactions that delete the fewest versions whose deletion `is_enough`. `None` if all of them are too few.
    pub fn plan(self, is_enough: impl Fn(Vec<MetaOp>) -> bool) -> Option<Vec<MetaTxn>> {
        let counts: Vec<usize> = (1..=self.versions.len()).collect();
        let count = *counts.get(counts.partition_point(|count| !is_enough(self.deletions(*count))))?;
        let mut transactions = Vec::new();
        for (index, mut function) in self.functions.into_iter().enumerate() {
            let mut own = self.versions[..count].iter().filter(|(_, owner)| *owner == index).peekable();
            if own.peek().is_some() {
                own.for_each(|(id, _)| function.edit.delete(*id));
                transactions.push(function.into_txn());
            }
        }
        Some(transactions)
    }

    fn deletions(&self, count: usize) -> Vec<MetaOp> {
        let oldest = self.versions[..count].iter();
        oldest
            .flat_map(|(id, index)| archive_keys(&self.functions[*index].current.fqn(), id.revision))
            .map(MetaOp::Delete)
            .collect()
    }
}

/// Whether `txn` updates a function, and leaves it earlier versions that it would give up for a quota.
pub(crate) fn keeps_expendable_versions(entities: &Entities, txn: &MetaTxn) -> bool {
    let is_function = |op: &MetaOp| match op {
        MetaOp::Put { key: MetaKey::Entity(_), value, .. } => matches!(
            codec::decode(value),
            Ok(Entity::Action(action)) if !is_app(&action) && Retention::of(entities, &action) == Retention::Default
        ),
        _ => false,
    };
    let keeps_versions = |op: &MetaOp| match op {
        MetaOp::Put { key: MetaKey::Document(Table::ACTION_HISTORIES, _), value, .. } => {
            codec::decode::<History>(value).is_ok_and(|it| it.versions.len() > usize::from(it.canary.is_some()))
        }
        _ => false,
    };
    txn.ops.iter().any(is_function) && txn.ops.iter().any(keeps_versions)
}

fn actions_with_history(entities: &Entities, namespace: &EntityName) -> Result<Vec<FullyQualifiedName>, EntityError> {
    let mut names = Vec::new();
    entities.0.meta.visit_documents(Table::ACTION_HISTORIES, &format!("{namespace}/"), &mut |key, _| {
        names.extend(FullyQualifiedName::parse(&key).ok());
        ControlFlow::Continue(())
    })?;
    Ok(names)
}
