//! Rules: the stored form, the request bodies and the response.
//!
//! Source: apache/openwhisk `WhiskRule.scala`.

use serde::{Deserialize, Serialize};

use super::{
    action::{boolean, shown},
    parameters::Parameters,
    version::SemVer,
};
use crate::{
    error::Malformed,
    json::Members,
    messages,
    names::{EntityName, EntityPath, FullyQualifiedName},
};

/// A rule as stored. Its status is in its trigger's [`RuleLink`](super::RuleLink).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Rule {
    pub namespace: EntityName,
    pub name: EntityName,
    pub version: SemVer,
    pub publish: bool,
    pub trigger: FullyQualifiedName,
    pub action: FullyQualifiedName,
    pub annotations: Parameters,
    pub updated_ms: u64,
}

impl Rule {
    pub fn fqn(&self) -> FullyQualifiedName {
        FullyQualifiedName::new(EntityPath::namespace(self.namespace.clone()), self.name.clone())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RuleStatus {
    Active,
    Inactive,
}

impl RuleStatus {
    /// Reads the body of `POST …/rules/{name}`.
    ///
    /// # Errors
    /// If `status` is missing or unknown.
    pub fn from_json(body: &Members<'_>) -> Result<Self, Malformed> {
        let status = body.optional("status").and_then(|raw| serde_json::from_str::<String>(raw.get()).ok());
        match status.as_deref() {
            Some("active") => Ok(Self::Active),
            Some("inactive") => Ok(Self::Inactive),
            Some(other) => Err(Malformed(messages::unknown_rule_state(other))),
            None => Err(Malformed::new(messages::RULE_STATE_MISSING)),
        }
    }
}

/// The body of `PUT …/rules/{name}`. Namespaces may be `_`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RuleBody {
    pub trigger: Option<FullyQualifiedName>,
    pub action: Option<FullyQualifiedName>,
    pub annotations: Option<Parameters>,
    pub version: Option<SemVer>,
    pub publish: Option<bool>,
}

impl RuleBody {
    /// # Errors
    /// The first malformed member.
    pub fn from_json(body: &Members<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            trigger: body.optional("trigger").map(FullyQualifiedName::from_json).transpose()?,
            action: body.optional("action").map(FullyQualifiedName::from_json).transpose()?,
            annotations: body.optional("annotations").map(Parameters::from_json).transpose()?,
            version: body.optional("version").map(SemVer::from_json).transpose()?,
            publish: body.optional("publish").map(boolean).transpose()?,
        })
    }
}

/// A rule as responses show it.
#[derive(Debug, Serialize)]
pub struct RuleDocument<'a> {
    namespace: &'a EntityName,
    name: &'a EntityName,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<RuleStatus>,
    trigger: NameDocument<'a>,
    action: NameDocument<'a>,
    version: SemVer,
    publish: bool,
    annotations: &'a Parameters,
    updated: u64,
}

impl<'a> RuleDocument<'a> {
    /// Lists show no `status`.
    pub fn new(rule: &'a Rule, status: Option<RuleStatus>) -> Self {
        Self {
            namespace: &rule.namespace,
            name: &rule.name,
            status,
            trigger: (&rule.trigger).into(),
            action: (&rule.action).into(),
            version: rule.version,
            publish: rule.publish,
            annotations: &rule.annotations,
            updated: rule.updated_ms,
        }
    }
}

/// A reference to another entity.
#[derive(Debug, Serialize)]
pub(super) struct NameDocument<'a> {
    #[serde(serialize_with = "shown")]
    path: &'a EntityPath,
    name: &'a EntityName,
}

impl<'a> From<&'a FullyQualifiedName> for NameDocument<'a> {
    fn from(name: &'a FullyQualifiedName) -> Self {
        Self { path: &name.path, name: &name.name }
    }
}
