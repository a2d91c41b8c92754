//! The bodies of `/users`.

use protocol::EntityName;
use serde::{Deserialize, Serialize};

use crate::Credentials;

/// What to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    pub subject: String,
    /// Default: named like the subject.
    pub namespace: Option<String>,
    /// Default: new random ones.
    pub credentials: Option<Credentials>,
    /// Replaces the key of a namespace that the subject has already.
    #[serde(default)]
    pub revoke: bool,
}

/// The query of `POST /users/create`.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub struct Inheritance {
    /// Whether the user may get what deleted users have left in the namespace.
    pub inherit: bool,
}

/// The credentials of one namespace of a subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceCredentials {
    pub namespace: EntityName,
    pub credentials: Credentials,
}

/// A subject with access to a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityEntry {
    pub subject: String,
    pub namespace: EntityName,
    pub credentials: Credentials,
}

/// The response to `POST /users/create`.
#[derive(Debug, Serialize, Deserialize)]
pub struct CreatedUser {
    #[serde(flatten)]
    pub user: NamespaceCredentials,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RotateKey {
    pub subject: String,
    /// Default: the subject's name.
    pub namespace: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GetUser {
    pub subject: String,
    /// Default: the subject's name.
    pub namespace: Option<String>,
    /// All namespaces of the subject.
    #[serde(default)]
    pub all: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Whois {
    pub credentials: Credentials,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListUsers {
    pub namespace: String,
    /// Maximum number of entries; `None` returns all.
    pub pick: Option<usize>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteUser {
    pub subject: String,
    /// The namespace to delete; `None` deletes the subject with all its namespaces.
    pub namespace: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BlockUser {
    pub subject: String,
    pub blocked: bool,
}

/// The response to `POST /users/delete` and `POST /users/block`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Departed {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
