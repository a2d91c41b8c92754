//! The entities that users manage. Each module also defines the entity's exact OpenWhisk JSON; the stored form is the
//! binary encoding of [`crate::codec`].

pub mod action;
pub mod exec;
pub mod history;
pub mod package;
pub mod parameters;
pub mod rule;
pub mod trigger;
pub mod version;

pub use action::{Action, ActionLimits, CodeRef, Exec};
pub use exec::{ExecBody, Kinds};
pub use package::{Binding, Package};
pub use parameters::{Parameter, Parameters};
pub use rule::{Rule, RuleStatus};
use serde::{Deserialize, Serialize};
pub use trigger::{RuleLink, Trigger};
pub use version::SemVer;

/// The collections that list entities. Their numbers are stored, and must never be reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Collection {
    Actions,
    Triggers,
    Rules,
    Packages,
}

impl Collection {
    /// The path segment, which is also the member that counts its entities.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Actions => "actions",
            Self::Triggers => "triggers",
            Self::Rules => "rules",
            Self::Packages => "packages",
        }
    }
}

/// A stored entity of any collection. Collections share their names within a namespace, so a key can hold any of them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Entity {
    Action(Action),
    Package(Package),
    Trigger(Trigger),
    Rule(Rule),
}

#[cfg(test)]
mod tests;
