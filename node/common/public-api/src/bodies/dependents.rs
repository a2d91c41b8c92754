//! `…/dependents`: what depends on things that are about to be deleted, replaced or taken over.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Of one request.
pub const MAX_CHANGES: usize = 1000;

/// The annotations of `whisp deploy` and of `wskdeploy --managed`.
pub const OWNER_ANNOTATIONS: [&str; 2] = [protocol::deployment::ANNOTATION, "whisk-managed"];

/// The project that deployed the entity with these annotations.
pub fn owning_project(annotations: &Map<String, Value>) -> Option<&str> {
    let [whisp, wskdeploy] = OWNER_ANNOTATIONS;
    match annotations.get(whisp) {
        Some(marker) => marker["name"].as_str(),
        None => annotations.get(wskdeploy)?["projectName"].as_str(),
    }
}

/// All changes of one operation. An entity that is itself changed does not count as referring to another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DependentsQuery {
    /// The project that makes the changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    pub changes: Vec<Change>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    pub kind: Kind,
    /// Without the namespace.
    pub name: String,
    pub effect: Effect,
    /// The one version that [`Effect::DeleteVersions`] deletes, such as `0.0.3` or `r1234`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

impl Change {
    pub fn new(kind: Kind, name: impl Into<String>, effect: Effect) -> Self {
        Self { kind, name: name.into(), effect, version: None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A function, a sequence or an app.
    Action,
    /// A package or a binding.
    Package,
    /// A trigger with its feed.
    Trigger,
    Rule,
    Secret,
    /// Only in results.
    Api,
    /// Only in results.
    User,
    #[serde(other)]
    Unknown,
}

impl Kind {
    pub fn noun(self) -> &'static str {
        match self {
            Self::Action => "action",
            Self::Package => "package",
            Self::Trigger => "trigger",
            Self::Rule => "rule",
            Self::Secret => "secret",
            Self::Api => "API",
            Self::User => "user",
            Self::Unknown => "entity",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    Delete,
    /// An update in place.
    Replace,
    /// An update of a trigger whose feed is stopped and started anew, or of a binding that then leads to another package.
    Recreate,
    /// Deletes an action's earlier versions.
    DeleteVersions,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependents {
    /// The losses are first.
    pub dependents: Vec<Dependent>,
}

impl Dependents {
    pub fn new(mut dependents: Vec<Dependent>) -> Self {
        dependents.sort_by_key(|dependent| !dependent.loss);
        Self { dependents }
    }
}

/// One consequence of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependent {
    /// With `name`, the thing that is changed.
    pub kind: Kind,
    pub name: String,
    pub reason: Reason,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// Whether work or data would be lost, or another project harmed. Anything else is only worth telling.
    pub loss: bool,
    /// A clause in lower case.
    pub text: String,
    /// A clause that says how to avoid the consequence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    DelayedCalls,
    /// Accepted calls that are queued, or wait for a retry.
    WaitingCalls,
    Maps,
    DeadLetters,
    /// Running sequences and compositions.
    Flows,
    FeedPosition,
    /// The thing belongs to another project.
    OtherProject,
    /// Somebody has changed the thing since its project's last deployment. Only the client finds this.
    ManualChange,
    /// Entities that name the thing.
    References,
    /// A part of the check has no answer.
    Unchecked,
    #[serde(other)]
    Unknown,
}

impl Dependent {
    pub fn loss(kind: Kind, name: impl Into<String>, reason: Reason, text: impl Into<String>) -> Self {
        Self { loss: true, ..Self::note(kind, name, reason, text) }
    }

    pub fn note(kind: Kind, name: impl Into<String>, reason: Reason, text: impl Into<String>) -> Self {
        Self { kind, name: name.into(), reason, count: None, loss: false, text: text.into(), remedy: None }
    }

    /// The loss of `count` delayed calls of the action `called`, if the thing is deleted.
    pub fn delayed_calls(kind: Kind, name: impl Into<String>, called: &str, count: u64) -> Self {
        let name: String = name.into();
        let of_called = if called == name { String::new() } else { format!(" of {called}") };
        let text = match count {
            1 => format!("1 delayed call{of_called} would fail when it is due"),
            _ => format!("{count} delayed calls{of_called} would fail when they are due"),
        };
        let remedy = format!("wait, or cancel with `whisp activation cancel --all {called} --delayed`");
        Self::loss(kind, name, Reason::DelayedCalls, text).with_count(count).with_remedy(remedy)
    }

    #[must_use]
    pub fn with_count(self, count: u64) -> Self {
        Self { count: Some(count), ..self }
    }

    #[must_use]
    pub fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }
}

impl fmt::Display for Dependent {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}: {}", self.kind.noun(), self.name, self.text)
    }
}
