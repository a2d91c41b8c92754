//! The annotation `invoker-resources`, and its policy.
//!
//! Source: apache/openwhisk `ContainerManager.scala`, `schedule`.

use protocol::{RawJson, entity::Parameters};

use super::{Annotated, Flaw, NOT_A_BOOLEAN, STRICT_TAGS, Subject, TAGS};

/// For one node or action.
pub const MAX_TAGS: usize = 16;
const MAX_LABEL: usize = 63;
pub const LABEL_RULE: &str = "1 to 63 letters, digits and characters of ._-:/=";

/// Whether `text` can be a tag or a zone.
pub fn is_label(text: &str) -> bool {
    (1..=MAX_LABEL).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-:/=".contains(c))
}

/// The tags of an action, as they are stored.
///
/// Tags that were stored before release 0.5.0 must stay preferences, because their owner never saw them enforced. The stored
/// action has no field for that difference, so the JSON text carries it: requests are stored without white space, and
/// only a list that the node has checked begins with `[ `. Code that rewrites that text turns a requirement into a
/// preference, so only this type reads or writes it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StoredTags {
    pub tags: Vec<String>,
    /// Whether the action must wait if no node has the tags.
    pub are_required: bool,
}

impl StoredTags {
    const CHECKED: &str = "[ ";

    /// `None` if an earlier release has stored an invalid value.
    pub fn of(annotations: &Parameters) -> Option<Self> {
        let Some(value) = annotations.get(TAGS.name) else { return Some(Self::default()) };
        let is_strict = annotations.get(STRICT_TAGS.name).is_none_or(|policy| policy.as_str() == "true");
        Some(Self { tags: parse(value)?, are_required: is_strict && value.as_str().starts_with(Self::CHECKED) })
    }

    /// Lets the strict policy apply to the tags of an action that is being stored.
    ///
    /// # Errors
    /// The text of a 400. An update is also refused for an invalid value that it would keep.
    pub fn activate(entity: Annotated, annotations: &mut Parameters) -> Result<(), String> {
        let subject = Subject::new(entity, annotations);
        if let Some(Flaw::Refused(text)) = TAGS.flaw(&subject).or_else(|| STRICT_TAGS.flaw(&subject)) {
            return Err(text);
        }
        if let Some(Self { tags, .. }) = Self::of(annotations).filter(|stored| !stored.tags.is_empty()) {
            let marked = serde_json::Value::from(tags).to_string().replacen('[', Self::CHECKED, 1);
            annotations.set(TAGS.name, RawJson::checked(&marked));
        }
        Ok(())
    }
}

fn parse(value: &RawJson) -> Option<Vec<String>> {
    value.read().ok().filter(|tags: &Vec<String>| tags.len() <= MAX_TAGS && tags.iter().all(|tag| is_label(tag)))
}

pub(super) fn check(value: &RawJson, subject: &Subject<'_>) -> Result<(), Flaw> {
    let cause = match parse(value) {
        None => format!("must be an array such as [\"gpu\"], with at most {MAX_TAGS} tags of {LABEL_RULE}"),
        Some(tags) if !tags.is_empty() && subject.entity == Annotated::Sequence => {
            "does not apply to a sequence; set it on the components".to_owned()
        }
        Some(_) => return Ok(()),
    };
    Err(Flaw::Refused(format!("The annotation '{}' {cause}.", TAGS.name)))
}

pub(super) fn check_policy(value: &RawJson, subject: &Subject<'_>) -> Result<(), Flaw> {
    let has_tags = StoredTags::of(subject.annotations).is_some_and(|stored| !stored.tags.is_empty());
    match value.read::<bool>() {
        Ok(_) if subject.is_complete && !has_tags => Err(Flaw::Surprising("has no effect without tags")),
        Ok(_) => Ok(()),
        Err(_) if has_tags => {
            Err(Flaw::Refused(format!("The annotation '{}' must be true or false.", STRICT_TAGS.name)))
        }
        Err(_) => Err(Flaw::Surprising(NOT_A_BOOLEAN)),
    }
}
