//! Which pools a change of the stored state may have made obsolete.

use std::fmt;

use protocol::{EntityName, FullyQualifiedName, command::MetaKey, document::Table, hold::HoldKey};
use whisp_containers::PoolSpec;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum AffectedPools {
    Action(FullyQualifiedName),
    /// Those of its actions and bindings.
    Namespace(EntityName),
    /// A deleted user no longer names their namespaces.
    All,
}

impl AffectedPools {
    pub fn by(key: &MetaKey) -> Option<Self> {
        match key {
            MetaKey::Entity(name) => Some(Self::Action(name.clone())),
            MetaKey::Document(Table::ACTION_HISTORIES | Table::APP_ROLLOUTS, name) => {
                FullyQualifiedName::parse(name).ok().map(Self::Action)
            }
            MetaKey::Document(Table::VERSION_HOLDS, hold) => Some(Self::Action(HoldKey::parse(hold)?.action)),
            MetaKey::Document(Table::SECRETS, name) => {
                Some(Self::Namespace(FullyQualifiedName::parse(name).ok()?.path.namespace))
            }
            MetaKey::Subject(_) => Some(Self::All),
            _ => None,
        }
    }

    /// `Action` may also name the package or the binding of `pool`.
    pub fn includes(&self, pool: &PoolSpec) -> bool {
        let (action, binding) = (&pool.id.action, pool.binding.as_ref());
        match self {
            Self::Action(name) => {
                let is_package =
                    name.path.namespace == action.path.namespace && action.path.package.as_ref() == Some(&name.name);
                name == action || is_package || binding == Some(name)
            }
            Self::Namespace(namespace) => binding.into_iter().chain([action]).any(|it| it.path.namespace == *namespace),
            Self::All => true,
        }
    }
}

impl fmt::Display for AffectedPools {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Action(name) => name.fmt(f),
            Self::Namespace(namespace) => write!(f, "namespace {namespace}"),
            Self::All => f.write_str("all namespaces"),
        }
    }
}
