//! Checks of the names by which rules and sequences refer to other entities.

use std::collections::BTreeSet;

use protocol::{
    EntityName, FullyQualifiedName,
    entity::{Action, Entity},
};

use super::{
    EntityError, Source,
    reach::{Unreachable, reach},
};

/// Checks that `caller` may read `names`, whether or not they exist.
///
/// # Errors
/// 403 naming every inaccessible entity or package; 404 if one of the caller's own packages is missing.
pub(super) fn check_access<'a>(
    source: &impl Source,
    caller: &EntityName,
    names: impl IntoIterator<Item = &'a FullyQualifiedName>,
) -> Result<(), EntityError> {
    let mut forbidden = BTreeSet::new();
    for name in names {
        match name.package() {
            None if name.path.namespace == *caller => {}
            None => drop(forbidden.insert(name.to_string())),
            Some(package) => match reach(source, caller, &package) {
                Ok(_) => {}
                Err(Unreachable::Forbidden) => drop(forbidden.insert(package.to_string())),
                Err(other) => return Err(other.for_action(&package)),
            },
        }
    }
    if forbidden.is_empty() { Ok(()) } else { Err(EntityError::forbidden(Vec::from_iter(forbidden).join(", "))) }
}

/// The name under which the action `name` is stored, following a binding. `None` if `caller` cannot reach it.
pub(super) fn provider(
    source: &impl Source,
    caller: &EntityName,
    name: &FullyQualifiedName,
) -> Result<Option<FullyQualifiedName>, EntityError> {
    let Some(package) = name.package() else { return Ok((name.path.namespace == *caller).then(|| name.clone())) };
    match reach(source, caller, &package) {
        Ok(reached) => Ok(Some(FullyQualifiedName::new(reached.home().path(), name.name.clone()))),
        Err(Unreachable::Failed(error)) => Err(error),
        Err(_) => Ok(None),
    }
}

/// The action `name`, if it exists and `caller` can reach it.
pub(super) fn action(
    source: &impl Source,
    caller: &EntityName,
    name: &FullyQualifiedName,
) -> Result<Option<Action>, EntityError> {
    let Some(stored_as) = provider(source, caller, name)? else { return Ok(None) };
    Ok(match source.entity(&stored_as)? {
        Some((_, Entity::Action(action))) => Some(action),
        _ => None,
    })
}
