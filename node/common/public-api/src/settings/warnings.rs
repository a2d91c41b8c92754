//! Finds the annotations that look like a setting and have no effect. Users' own annotations get no warning.

use protocol::{
    RawJson,
    spelling::{letters, resembles, shown},
};

use super::{
    ALL,
    Annotated::{self, App},
    Flaw, PROVIDE_STATE, Setting, Subject, refusals,
};

/// Shorter names, such as `feed`, resemble many words.
const MIN_DISTINCTIVE_NAME: usize = 5;
/// Shorter synonyms, such as `alert`, are ordinary words.
const MIN_DISTINCTIVE_SYNONYM: usize = 8;

/// Why the annotation `key` of `subject` does not do what its author probably expects. One of the [`refusals`] gets no
/// warning.
pub fn warning(key: &str, subject: &Subject<'_>) -> Option<String> {
    let (value, written) = (subject.annotations.get(key)?, shown(key));
    if refusals(subject).any(|(refused, _)| refused == key) {
        return None;
    }
    let setting = intended(key, subject.entity)?;
    let name = setting.name;
    let advice = if !setting.is_read_on(subject.entity) {
        format!("`{name}` belongs on {}", home(setting))
    } else if key != name {
        format!("did you mean `{name}`?")
    } else if !setting.entities.contains(&subject.entity) {
        // Clients add some settings to every action, with the value that turns them off.
        return is_on(value)
            .then(|| format!("the annotation `{name}` has no effect on {}", with_article(subject.entity)));
    } else if let Some(Flaw::Surprising(surprise)) = setting.flaw(subject) {
        return Some(format!("the annotation `{name}` {surprise}"));
    } else {
        let is_missing = |flag: &&str| subject.annotations.get(flag).is_none_or(|it| it.as_str() != "true");
        let missing = setting.requires.filter(|_| subject.is_complete && is_on(value)).filter(is_missing)?;
        format!("it needs `{missing}`")
    };
    Some(format!("the annotation `{written}` has no effect; {advice}"))
}

/// Whether the annotation `key`, which has a [`warning`], is surely meant as a setting and changes nothing or the opposite.
/// A short word such as `order` or `form` may be the user's own annotation.
pub fn is_mistake(key: &str, subject: &Subject<'_>) -> bool {
    let Some((value, setting)) = subject.annotations.get(key).zip(intended(key, subject.entity)) else { return false };
    let singular = singular(key);
    let is_distinctive = singular.len() >= MIN_DISTINCTIVE_SYNONYM
        || setting.name.len() >= MIN_DISTINCTIVE_NAME && resembles(&singular, setting.name);
    if !setting.is_read_on(subject.entity) {
        // Only `provide-state` is on by default, so turning another one off asks for nothing.
        is_distinctive && (is_on(value) || setting.name == PROVIDE_STATE.name)
    } else if key != setting.name {
        is_distinctive
    } else {
        value.read::<bool>().is_err() && matches!(setting.flaw(subject), Some(Flaw::Surprising(_)))
    }
}

fn singular(key: &str) -> String {
    letters(key).replace("ies", "y")
}

/// The setting that `key` is or resembles.
fn intended(key: &str, entity: Annotated) -> Option<&'static Setting> {
    let singular = singular(key);
    ALL.iter().find(|setting| {
        let is_synonym = setting.is_read_on(entity) && setting.synonyms.contains(&singular.as_str());
        is_synonym || resembles(&singular, setting.name)
    })
}

fn is_on(value: &RawJson) -> bool {
    value.is_truthy() && value.as_str() != "[]"
}

/// Such as "an action or a binding".
fn home(setting: &Setting) -> String {
    let name = |entity: &Annotated| if entity.is_action() { "an action".to_owned() } else { with_article(*entity) };
    let mut names: Vec<String> = setting.entities.iter().map(name).collect();
    names.dedup();
    names.join(" or ")
}

fn with_article(entity: Annotated) -> String {
    format!("{} {}", if entity == App { "an" } else { "a" }, entity.noun())
}
