//! Roles, and what a verified key may do.

use std::{fmt, sync::Arc};

use protocol::identity::Identity;
use serde::{Deserialize, Serialize};

/// Each role includes those before it. The order is stored.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Viewer,
    Invoker,
    Deployer,
    Owner,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Viewer => "viewer",
            Self::Invoker => "invoker",
            Self::Deployer => "deployer",
            Self::Owner => "owner",
        })
    }
}

/// The holder of a verified key.
#[doc(hidden)]
#[derive(Debug)]
pub struct Caller {
    pub identity: Arc<Identity>,
    pub access: Access,
}

#[doc(hidden)]
#[derive(Debug)]
pub struct Access {
    pub role: Role,
    /// Whether the key must be kept from actions, because someone with a lower role may have written them or may read
    /// their output.
    pub is_withheld: bool,
    /// For a named key, its user's own identity. Rates are counted there, so that more keys do not raise them.
    pub account: Option<Arc<Identity>>,
}
