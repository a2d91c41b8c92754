//! The annotations that configure an entity. `table` declares them.
//!
//! A host stores any annotation, so a setting can be wrong in two ways. The node refuses some values, which [`refusals`]
//! finds for the node and for a dry run alike. Other values and misspelled names are stored and have no effect, which
//! the client's [`warning`] reports. `whisp` refuses those that [`is_mistake`] recognizes. No message shows a value, because it may be a secret.

pub mod conductor;
pub mod key_rate;
pub mod min_warm;
pub mod protection;
#[cfg(test)]
mod reference;
pub mod retry;
pub mod secrets;
mod table;
pub mod tags;
#[cfg(test)]
mod tests;
mod warnings;

use protocol::{RawJson, app, entity::Parameters};

pub use self::{
    table::*,
    warnings::{is_mistake, warning},
};

/// One annotation that Whisp interprets.
#[derive(Debug)]
pub struct Setting {
    pub name: &'static str,
    /// The entities on which it has an effect.
    pub entities: &'static [Annotated],
    pub value: ValueType,
    /// Another setting, which must be `true` for this one to have an effect.
    pub requires: Option<&'static str>,
    /// Other names that users try, as [`protocol::spelling::letters`] writes them.
    pub synonyms: &'static [&'static str],
    /// Markdown for a page in `docs/reference/`.
    pub description: &'static str,
}

/// What carries an annotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Annotated {
    Function,
    Sequence,
    App,
    Package,
    Binding,
    Trigger,
    Rule,
}

#[derive(Debug)]
pub enum ValueType {
    /// Only the JSON value `true` turns the setting on.
    Flag,
    /// As in OpenWhisk, every value but `false`, `0`, `null` and `""` turns the setting on.
    Truthy,
    /// A whole number from 0. The node refuses any other value.
    Count { max: u64 },
    Custom {
        /// The values and their limits, as Markdown.
        summary: fn() -> String,
        /// The types that a JSON Schema allows.
        json_types: &'static [&'static str],
        /// It also gets the values on other entities of the same collection, such as a sequence.
        check: fn(&RawJson, &Subject<'_>) -> Result<(), Flaw>,
    },
}

/// What is wrong with a value.
#[derive(Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The node answers 400 with this text.
    Refused(String),
    /// The node stores it. The text continues "the annotation `NAME`".
    Surprising(&'static str),
}

/// The entity whose annotations are checked, as far as the caller knows it.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    pub entity: Annotated,
    pub annotations: &'a Parameters,
    /// Whether the entity will have no other annotations. An update keeps stored ones.
    pub is_complete: bool,
    /// An action's kind, such as `python:3.13`.
    pub kind: Option<&'a str>,
    /// An action's limit of instances.
    pub instances: Option<u32>,
    pub is_static_site: bool,
}

impl<'a> Subject<'a> {
    pub fn new(entity: Annotated, annotations: &'a Parameters) -> Self {
        Self { entity, annotations, is_complete: false, kind: None, instances: None, is_static_site: false }
    }
}

impl Annotated {
    pub fn noun(self) -> &'static str {
        match self {
            Self::Function => "function",
            Self::Sequence => "sequence",
            Self::App => "app",
            Self::Package => "package",
            Self::Binding => "binding",
            Self::Trigger => "trigger",
            Self::Rule => "rule",
        }
    }

    fn is_action(self) -> bool {
        matches!(self, Self::Function | Self::Sequence | Self::App)
    }
}

impl Setting {
    /// Whether the node interprets this name on `entity`. It checks all actions alike, although a setting may have an
    /// effect on only some kinds of them.
    fn is_read_on(&self, entity: Annotated) -> bool {
        self.entities.iter().any(|own| *own == entity || own.is_action() && entity.is_action())
    }

    fn flaw(&self, subject: &Subject<'_>) -> Option<Flaw> {
        let value = subject.annotations.get(self.name).filter(|_| self.is_read_on(subject.entity))?;
        let is_boolean = value.read::<bool>().is_ok();
        match self.value {
            ValueType::Flag => (!is_boolean).then_some(Flaw::Surprising(NOT_A_BOOLEAN)),
            ValueType::Truthy => looks_off(value).then_some(Flaw::Surprising(COUNTS_AS_TRUE)),
            ValueType::Count { max } => self.count(subject.annotations).is_none().then(|| {
                Flaw::Refused(format!("The annotation '{}' must be a whole number from 0 to {max}.", self.name))
            }),
            ValueType::Custom { check, .. } => check(value, subject).err(),
        }
    }

    /// The value of a [`ValueType::Count`], if it is present and valid. An action that is older than the setting may
    /// have any value under its name.
    pub fn count(&self, annotations: &Parameters) -> Option<u64> {
        let ValueType::Count { max } = self.value else { return None };
        annotations.get(self.name)?.read().ok().filter(|count| *count <= max)
    }
}

const NOT_A_BOOLEAN: &str = "has no effect; its value must be `true` or `false`, without quotes";
const COUNTS_AS_TRUE: &str = "counts as `true`; to turn it off, write `false` without quotes";

fn looks_off(value: &RawJson) -> bool {
    value.read::<String>().is_ok_and(|text| ["false", "no", "off", "0"].contains(&text.to_lowercase().as_str()))
}

/// The annotations for which the node refuses `subject`, each with the text of its 400.
pub fn refusals<'a>(subject: &'a Subject<'_>) -> impl Iterator<Item = (&'a str, String)> + 'a {
    let of_values = ALL.iter().filter_map(|setting| match setting.flaw(subject)? {
        Flaw::Refused(text) => Some((setting.name, text)),
        Flaw::Surprising(_) => None,
    });
    let of_apps = app::unsupported_annotations(subject.annotations).filter(|_| subject.entity == Annotated::App);
    let declared = of_apps.map(|name| (name, format!("An app cannot have the annotation '{name}'."))).chain(of_values);
    declared.map(|(name, text)| -> (&'a str, String) { (name, text) }).chain(protection::refusals(subject))
}

/// # Errors
/// The first of the [`refusals`].
pub fn check(subject: &Subject<'_>) -> Result<(), String> {
    refusals(subject).next().map_or(Ok(()), |(_, text)| Err(text))
}
