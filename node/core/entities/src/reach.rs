//! Package access control. A package is readable by its owner, and by everyone if published. A binding is readable only
//! by its owner, and only while its provider is readable.

use protocol::{
    EntityName, ErrorCode, FullyQualifiedName, annotations,
    entity::{Entity, Package, Parameters},
    messages,
};

use super::{
    EntityError, Source,
    resolve::{reference::Reference, sharing::is_private},
};

/// A readable package or binding, with its provider.
#[derive(Debug, Clone)]
pub(super) struct Reached {
    pub package: Package,
    /// If `package` is a binding: what it is bound to.
    pub provider: Option<Package>,
}

/// Why a package cannot be read. The API error depends on the requested resource.
#[derive(Debug)]
pub(super) enum Unreachable {
    /// The package, or the binding's provider, is missing from the caller's namespace.
    Missing,
    /// The caller's entity is not a package.
    NotAPackage,
    /// In another namespace, and private, missing or a binding. The cases are deliberately indistinguishable.
    Forbidden,
    Circular,
    Failed(EntityError),
}

impl From<EntityError> for Unreachable {
    fn from(error: EntityError) -> Self {
        Self::Failed(error)
    }
}

impl Reached {
    /// The package whose actions these are.
    pub fn home(&self) -> &Package {
        self.provider.as_ref().unwrap_or(&self.package)
    }

    /// What its actions inherit.
    pub fn parameters(&self) -> Parameters {
        match &self.provider {
            None => self.package.parameters.clone(),
            Some(provider) => provider.parameters.overlaid_by(&self.package.parameters),
        }
    }

    /// [`Self::parameters`] without the [private](is_private) ones of another namespace than `caller`.
    pub fn parameters_shown_to(&self, caller: &EntityName) -> Parameters {
        let mut shown = self.home().parameters.clone();
        if self.home().namespace != *caller {
            shown.0.retain(|parameter| !is_private(parameter));
        }
        if self.provider.is_some() { shown.overlaid_by(&self.package.parameters) } else { shown }
    }

    /// The binding, if it is one.
    pub fn binding(&self) -> Option<FullyQualifiedName> {
        self.provider.is_some().then(|| self.package.fqn())
    }

    /// What the binding itself says of `provide-state`. A provider's annotation cannot speak for it.
    pub fn binding_provides_state(&self) -> Option<bool> {
        self.provider.as_ref().and_then(|_| annotations::provides_state(&self.package.annotations))
    }

    /// May everybody read it?
    pub fn is_shared(&self) -> bool {
        self.provider.is_none() && self.package.publish
    }
}

/// Finds the package `name` for `caller`.
pub(super) fn reach(
    source: &impl Source,
    caller: &EntityName,
    name: &FullyQualifiedName,
) -> Result<Reached, Unreachable> {
    let (revision, package) = match (source.entity(name)?, name.path.namespace == *caller) {
        (Some((revision, Entity::Package(package))), true) => (revision, package),
        (Some((revision, Entity::Package(package))), false) if package.publish && package.binding.is_none() => {
            (revision, package)
        }
        (_, false) => return Err(Unreachable::Forbidden),
        (Some(_), true) => return Err(Unreachable::NotAPackage),
        (None, true) => return Err(Unreachable::Missing),
    };
    if let Some(binding) = &package.binding {
        match (Reference { name: &binding.fqn(), user: caller, written_at: revision }).check_in(source) {
            Err(EntityError::Refused(..)) => return Err(Unreachable::Forbidden),
            checked => checked?,
        }
    }
    let provider = match &package.binding {
        None => None,
        Some(binding) if binding.fqn() == *name => return Err(Unreachable::Circular),
        // Follow only one level. A provider that was recreated as a binding counts as missing, because following it
        // could loop.
        Some(binding) => match (source.entity(&binding.fqn())?, binding.namespace == *caller) {
            (Some((_, Entity::Package(provider))), own) if provider.binding.is_none() && (own || provider.publish) => {
                Some(provider)
            }
            (_, true) => return Err(Unreachable::Missing),
            (_, false) => return Err(Unreachable::Forbidden),
        },
    };
    Ok(Reached { package, provider })
}

impl Unreachable {
    /// The error for a request for an action in the package.
    pub fn for_action(self, package: &FullyQualifiedName) -> EntityError {
        match self {
            Self::Missing => EntityError::missing(),
            other => other.told(package),
        }
    }

    /// The error for a request for the package itself, which includes its name.
    pub fn for_package(self, package: &FullyQualifiedName) -> EntityError {
        match self {
            Self::Missing => {
                EntityError::refused(ErrorCode::NotFound, messages::named_resource_does_not_exist(package))
            }
            other => other.told(package),
        }
    }

    fn told(self, package: &FullyQualifiedName) -> EntityError {
        match self {
            Self::Missing => EntityError::missing(),
            Self::NotAPackage => EntityError::conflict(messages::WRONG_COLLECTION),
            Self::Forbidden => EntityError::forbidden(package),
            Self::Circular => EntityError::refused(ErrorCode::Unprocessable, messages::circular_binding(package)),
            Self::Failed(error) => error,
        }
    }
}
