//! Triggers: the stored form, the request body and the responses.
//!
//! Source: apache/openwhisk `WhiskTrigger.scala`.

use serde::{Deserialize, Serialize, Serializer};

use super::{
    action::boolean,
    parameters::Parameters,
    rule::{NameDocument, RuleStatus},
    version::SemVer,
};
use crate::{
    error::Malformed,
    json::Members,
    names::{EntityName, EntityPath, FullyQualifiedName},
};

/// Maximum rules per trigger. A fire accepts the activations of all of them in one log entry.
pub const MAX_RULES: usize = 200;

/// A trigger as stored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Trigger {
    pub namespace: EntityName,
    pub name: EntityName,
    pub version: SemVer,
    pub publish: bool,
    pub parameters: Parameters,
    pub annotations: Parameters,
    /// In the order in which they were attached. `None` until the first one is.
    pub rules: Option<Vec<RuleLink>>,
    pub updated_ms: u64,
}

/// A rule as its trigger stores it, so that a fire reads one document. The rule's status is stored only here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleLink {
    pub rule: FullyQualifiedName,
    pub action: FullyQualifiedName,
    pub status: RuleStatus,
}

impl Trigger {
    pub fn fqn(&self) -> FullyQualifiedName {
        FullyQualifiedName::new(EntityPath::namespace(self.namespace.clone()), self.name.clone())
    }

    pub fn links(&self) -> &[RuleLink] {
        self.rules.as_deref().unwrap_or_default()
    }

    /// `None` if `rule` is not attached.
    pub fn status_of(&self, rule: &FullyQualifiedName) -> Option<RuleStatus> {
        self.links().iter().find(|link| link.rule == *rule).map(|link| link.status)
    }

    /// Adds `link`, or replaces the link of the same rule in place.
    pub fn attach(&mut self, link: RuleLink) {
        let links = self.rules.get_or_insert_default();
        match links.iter_mut().find(|known| known.rule == link.rule) {
            Some(known) => *known = link,
            None => links.push(link),
        }
    }

    pub fn detach(&mut self, rule: &FullyQualifiedName) {
        if let Some(links) = &mut self.rules {
            links.retain(|link| link.rule != *rule);
        }
    }
}

/// The body of `PUT …/triggers/{name}`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TriggerBody {
    pub parameters: Option<Parameters>,
    pub annotations: Option<Parameters>,
    pub version: Option<SemVer>,
    pub publish: Option<bool>,
}

impl TriggerBody {
    /// # Errors
    /// The first malformed member.
    pub fn from_json(body: &Members<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            parameters: body.optional("parameters").map(Parameters::from_json).transpose()?,
            annotations: body.optional("annotations").map(Parameters::from_json).transpose()?,
            version: body.optional("version").map(SemVer::from_json).transpose()?,
            publish: body.optional("publish").map(boolean).transpose()?,
        })
    }
}

/// A trigger as lists show it.
#[derive(Debug, Serialize)]
pub struct TriggerSummary<'a> {
    namespace: &'a EntityName,
    name: &'a EntityName,
    version: SemVer,
    publish: bool,
    annotations: &'a Parameters,
    updated: u64,
}

impl<'a> From<&'a Trigger> for TriggerSummary<'a> {
    fn from(trigger: &'a Trigger) -> Self {
        Self {
            namespace: &trigger.namespace,
            name: &trigger.name,
            version: trigger.version,
            publish: trigger.publish,
            annotations: &trigger.annotations,
            updated: trigger.updated_ms,
        }
    }
}

/// A trigger as `GET`, `PUT` and `DELETE` return it.
#[derive(Debug, Serialize)]
pub struct TriggerDocument<'a> {
    #[serde(flatten)]
    summary: TriggerSummary<'a>,
    parameters: &'a Parameters,
    limits: NoLimits,
    #[serde(skip_serializing_if = "Option::is_none")]
    rules: Option<LinksDocument<'a>>,
}

impl<'a> From<&'a Trigger> for TriggerDocument<'a> {
    fn from(trigger: &'a Trigger) -> Self {
        Self {
            summary: trigger.into(),
            parameters: &trigger.parameters,
            limits: NoLimits {},
            rules: trigger.rules.as_deref().map(LinksDocument),
        }
    }
}

#[derive(Debug, Serialize)]
struct NoLimits {}

/// An object keyed by rule name.
#[derive(Debug)]
struct LinksDocument<'a>(&'a [RuleLink]);

impl Serialize for LinksDocument<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Link<'a> {
            action: NameDocument<'a>,
            status: RuleStatus,
        }
        let links = self.0.iter();
        serializer.collect_map(
            links.map(|link| (link.rule.to_string(), Link { action: (&link.action).into(), status: link.status })),
        )
    }
}
