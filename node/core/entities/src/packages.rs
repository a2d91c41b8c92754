//! The collection of packages and bindings: create, update, get, delete, list.

use std::ops::ControlFlow;

use protocol::{
    EntityName, ErrorCode, FullyQualifiedName, Revision,
    annotations::BINDING,
    codec,
    command::{Condition, ListEntry, MetaKey, MetaOp, MetaTxn},
    entity::{Binding, Collection, Entity, Package, Parameters, SemVer, package::PackageBody},
    messages,
};
use whisp_base::clock;
use whisp_public_api::settings::{self, Annotated, Subject};

use super::{
    DiskUse, Entities, EntityError, Source,
    encryption::Keyring,
    lists::Page,
    precondition::{self, IfMatch},
    reach::{Reached, Unreachable, reach},
    resolve::reference::Reference,
};

/// The one name that no package may have: it stands for "no package" in paths of web actions.
const RESERVED: &str = "default";

/// A package with what is in it.
#[derive(Debug, Clone)]
pub struct PackageWithContents {
    pub package: Package,
    /// The provider's parameters, overridden by the binding's. Another namespace's credentials, variables and
    /// encrypted ones are left out.
    pub parameters: Parameters,
    /// The provider's actions.
    pub actions: Vec<FullyQualifiedName>,
}

impl Entities {
    /// May `caller` write the package `name`? Asked before the body is looked at.
    ///
    /// # Errors
    /// Not the caller's (403).
    pub fn check_package_owner(&self, caller: &EntityName, name: &FullyQualifiedName) -> Result<(), EntityError> {
        if name.path.namespace == *caller { Ok(()) } else { Err(EntityError::forbidden(name)) }
    }

    /// Refuses names that packages may not have.
    ///
    /// # Errors
    /// The reserved name (400).
    pub fn check_package_name(&self, name: &FullyQualifiedName) -> Result<(), EntityError> {
        if name.name.as_str() == RESERVED { Err(EntityError::bad_request(messages::PACKAGE_RESERVED)) } else { Ok(()) }
    }

    /// Creates or updates the package or binding `name` of the caller's own namespace.
    ///
    /// # Errors
    /// What `PUT` refuses after its body was decoded.
    pub async fn put_package(
        &self,
        name: FullyQualifiedName,
        body: PackageBody,
        overwrite: bool,
    ) -> Result<Package, EntityError> {
        self.put_package_if(name, body, overwrite, None).await
    }

    /// [`Self::put_package`] with a precondition.
    pub async fn put_package_if(
        &self,
        name: FullyQualifiedName,
        body: PackageBody,
        overwrite: bool,
        if_match: Option<IfMatch>,
    ) -> Result<Package, EntityError> {
        self.transact(DiskUse::Grows, move |entities| {
            let (source, name, body) = (&entities.0.meta, name.clone(), body.clone());
            let binding = body.binding.clone().map(|binding| resolved(binding, &name.path.namespace));
            let to_binding = match &binding {
                None => false,
                Some(binding) => check_provider(source, &name, binding)?,
            };
            let known = match source.entity(&name)? {
                None => None,
                Some((revision, Entity::Package(package))) if overwrite => Some((revision, package)),
                Some((_, Entity::Package(_))) => return Err(EntityError::conflict(messages::ALREADY_EXISTS)),
                Some(_) => return Err(EntityError::conflict(messages::WRONG_COLLECTION)),
            };
            precondition::check(if_match, known.as_ref().map(|(_, it)| (it.version, it.updated_ms)))?;
            if let (None, Some((revision, Package { binding: Some(kept), .. }))) = (&binding, &known) {
                Reference { name: &kept.fqn(), user: &name.path.namespace, written_at: *revision }.check_in(source)?;
            }
            let planned = plan_put(name, body, binding, known, &entities.0.keyring, clock::unix_ms())?;
            // The error for converting a package into a binding takes precedence.
            if to_binding { Err(EntityError::bad_request(messages::BINDING_TO_BINDING)) } else { Ok(planned) }
        })
        .await
    }

    /// The package or binding `name` as `caller` sees it, with what is in it.
    ///
    /// # Errors
    /// Not there (404), not the caller's to read (403), no package (409).
    pub async fn get_package(
        &self,
        caller: &EntityName,
        name: FullyQualifiedName,
    ) -> Result<PackageWithContents, EntityError> {
        let caller = caller.clone();
        self.reading(move |entities| {
            let reached: Reached =
                reach(&entities.0.meta, &caller, &name).map_err(|error: Unreachable| error.for_package(&name))?;
            let home = reached.home();
            let actions = entities.actions_of(&home.namespace, Some(&home.name), Page::new(0, usize::MAX))?;
            Ok(PackageWithContents {
                parameters: reached.parameters_shown_to(&caller),
                package: reached.package,
                actions,
            })
        })
        .await
    }

    /// Deletes the package or binding `name` of the caller's own namespace. `force`: with the actions in it.
    ///
    /// # Errors
    /// Not there (404); not empty, or no package (409).
    pub async fn delete_package(&self, name: FullyQualifiedName, force: bool) -> Result<Package, EntityError> {
        self.transact(DiskUse::Shrinks, move |entities| {
            let (revision, package) = match entities.0.meta.entity(&name)? {
                Some((revision, Entity::Package(package))) => (revision, package),
                Some(_) => return Err(EntityError::conflict(messages::WRONG_COLLECTION)),
                None => return Err(EntityError::missing()),
            };
            entities.check_empty(&package, force)?;
            let key = MetaKey::Entity(name.clone());
            let mut txn = MetaTxn { conditions: vec![Condition::At(key.clone(), revision)], ops: Vec::new() };
            match (&package.binding, force) {
                (Some(_), _) => {}
                (None, true) => txn.ops.push(MetaOp::DeletePackageContents(name.clone())),
                (None, false) => txn.conditions.push(Condition::PackageEmpty(name.clone())),
            }
            txn.ops.push(MetaOp::Delete(key));
            Ok((package, txn))
        })
        .await
    }

    fn check_empty(&self, package: &Package, force: bool) -> Result<(), EntityError> {
        if force || package.binding.is_some() {
            return Ok(());
        }
        match self.0.meta.count(&package.namespace, Collection::Actions, Some(&package.name))? {
            0 => Ok(()),
            count => Err(EntityError::conflict(messages::package_not_empty(count))),
        }
    }

    /// The packages of `namespace`, newest first: all if it is the caller's, else those that are published.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn list_packages(
        &self,
        caller: &EntityName,
        namespace: EntityName,
        skip: usize,
        limit: usize,
    ) -> Result<Vec<FullyQualifiedName>, EntityError> {
        let own = namespace == *caller;
        self.reading(move |entities| {
            let mut page = Page::new(skip, limit);
            entities.visit_packages(&namespace, own, &mut |name| page.next(name))?;
            Ok(page.names())
        })
        .await
    }

    /// How many [`Entities::list_packages`] would list.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn count_packages(&self, caller: &EntityName, namespace: EntityName) -> Result<u64, EntityError> {
        let own = namespace == *caller;
        self.reading(move |entities| {
            if own {
                return Ok(entities.0.meta.count(&namespace, Collection::Packages, None)?);
            }
            let mut count = 0;
            entities.visit_packages(&namespace, own, &mut |_| {
                count += 1;
                ControlFlow::Continue(())
            })?;
            Ok(count)
        })
        .await
    }

    fn visit_packages(
        &self,
        namespace: &EntityName,
        own: bool,
        visit: &mut dyn FnMut(FullyQualifiedName) -> ControlFlow<()>,
    ) -> Result<(), EntityError> {
        let mut failed = Ok(());
        self.0.meta.visit_names(namespace, Collection::Packages, None, &mut |name| match if own {
            Ok(true)
        } else {
            self.is_for_others(&name)
        } {
            Ok(true) => visit(name),
            Ok(false) => ControlFlow::Continue(()),
            Err(error) => {
                failed = Err(error);
                ControlFlow::Break(())
            }
        })?;
        failed
    }

    fn is_for_others(&self, name: &FullyQualifiedName) -> Result<bool, EntityError> {
        let found = self.0.meta.entity(name)?;
        Ok(matches!(found, Some((_, Entity::Package(package))) if package.publish && package.binding.is_none()))
    }
}

fn resolved(binding: Binding, namespace: &EntityName) -> Binding {
    if binding.namespace.is_placeholder() { Binding { namespace: namespace.clone(), ..binding } } else { binding }
}

/// Checks access to the binding's target, then its existence. Returns whether the target is itself a binding.
fn check_provider(source: &impl Source, name: &FullyQualifiedName, binding: &Binding) -> Result<bool, EntityError> {
    let provider = binding.fqn();
    if provider == *name {
        return Err(EntityError::refused(ErrorCode::Unprocessable, messages::circular_binding(name)));
    }
    match reach(source, &name.path.namespace, &provider) {
        Ok(reached) => Ok(reached.provider.is_some()),
        // Also if it is one's own binding whose provider is gone.
        Err(Unreachable::Missing) => Err(EntityError::bad_request(messages::BINDING_TO_MISSING)),
        Err(Unreachable::NotAPackage) => Err(EntityError::conflict(messages::BINDING_TO_NON_PACKAGE)),
        Err(other) => Err(other.for_package(&provider)),
    }
}

/// Applies `body` to the `known` package, if any, and builds the transaction.
fn plan_put(
    name: FullyQualifiedName,
    body: PackageBody,
    binding: Option<Binding>,
    known: Option<(Revision, Package)>,
    keyring: &Keyring,
    now_ms: u64,
) -> Result<(Package, MetaTxn), EntityError> {
    let key = MetaKey::Entity(name.clone());
    let mut conditions = Vec::new();
    if let Some(provider) = &binding {
        conditions.push(Condition::Exists(MetaKey::Entity(provider.fqn())));
    }
    let (own, mut package) = match known {
        None => {
            let package = Package {
                namespace: name.path.namespace,
                name: name.name,
                version: body.version.unwrap_or(SemVer::FIRST),
                publish: body.publish.unwrap_or(false),
                binding,
                parameters: body.parameters.unwrap_or_default(),
                annotations: body.annotations.unwrap_or_default(),
                updated_ms: now_ms,
            };
            (Condition::Absent(key.clone()), package)
        }
        Some((_, stored)) if stored.binding.is_none() && binding.is_some() => {
            return Err(EntityError::conflict(messages::PACKAGE_TO_BINDING));
        }
        Some((revision, stored)) => {
            let package = Package {
                version: body.version.unwrap_or(stored.version.next_patch()),
                publish: body.publish.unwrap_or(stored.publish),
                binding: binding.or(stored.binding),
                parameters: body.parameters.unwrap_or(stored.parameters),
                annotations: body.annotations.unwrap_or(stored.annotations),
                updated_ms: now_ms,
                ..stored
            };
            (Condition::At(key.clone(), revision), package)
        }
    };
    conditions.insert(0, own);
    let entity = if package.binding.is_some() { Annotated::Binding } else { Annotated::Package };
    settings::check(&Subject::new(entity, &package.annotations)).map_err(EntityError::bad_request)?;
    package.parameters = keyring.try_lock(package.parameters)?;
    package.annotations.remove(BINDING);
    if let Some(binding) = &package.binding {
        package.annotations.set(BINDING, binding.annotation());
    }
    let value = codec::encode(&Entity::Package(package.clone()));
    let list = Some(ListEntry { collection: Collection::Packages, updated_ms: package.updated_ms });
    let ops = vec![MetaOp::Put { key, value, list }];
    Ok((package, MetaTxn { conditions, ops }))
}

#[cfg(test)]
mod tests;
