//! The annotation `conductor-inputs`.
//!
//! A conductor gets its input, its state and a component's result as one object, and cannot tell them apart. Only its
//! author knows which names are input, so a flow from outside may begin it with no others.

use protocol::{RawJson, entity::Parameters, messages};

use super::{CONDUCTOR, CONDUCTOR_INPUTS, Flaw, Subject};

pub(super) const MAX_INPUTS: usize = 100;
/// Stands for every name that does not begin with `$`.
const ANY: &str = "*";
/// Where Composer's conductors keep their state. Its early releases use the second name.
const COMPOSER_STATE: [&str; 2] = ["$composer", "$resume"];
/// An annotation of the conductors that Composer generates.
const COMPOSER_VERSION: &str = "composerVersion";

const UNLISTED: &str = "The input has a name that the conductor could take for its state. After a web request or an \
                        event, a conductor accepts only the names in its annotation 'conductor-inputs'.";

/// The names with which a flow from outside may begin one conductor.
pub struct ConductorInputs {
    /// `None` admits every name but those of Composer's state.
    listed: Option<Vec<String>>,
}

impl ConductorInputs {
    /// With `protects_parameters`, a conductor that lists no names accepts none, unless the names of its state are known.
    pub fn of(annotations: &Parameters, protects_parameters: bool) -> Self {
        let listed = annotations.get(CONDUCTOR_INPUTS.name).and_then(parse);
        let needs_list = protects_parameters && annotations.get(COMPOSER_VERSION).is_none();
        Self { listed: listed.or_else(|| needs_list.then(Vec::new)) }
    }

    /// The text with which input that has `name` is refused.
    pub fn refusal(&self, name: &str) -> Option<&'static str> {
        if COMPOSER_STATE.contains(&name) {
            return Some(messages::FINAL_PARAMETERS);
        }
        let admits = |listed: &String| listed == name || listed == ANY && !name.starts_with('$');
        (!self.listed.as_ref()?.iter().any(admits)).then_some(UNLISTED)
    }
}

/// Whether these are the `annotations` of a conductor that accepts no names where parameters are protected, although its
/// owner has not said so.
pub fn lacks_list(annotations: &Parameters) -> bool {
    annotations.get(CONDUCTOR.name).is_some_and(RawJson::is_truthy)
        && [CONDUCTOR_INPUTS.name, COMPOSER_VERSION].iter().all(|name| annotations.get(name).is_none())
}

fn parse(value: &RawJson) -> Option<Vec<String>> {
    value.read::<Vec<String>>().ok().filter(|names| names.len() <= MAX_INPUTS)
}

pub(super) fn check(value: &RawJson, _: &Subject<'_>) -> Result<(), Flaw> {
    let name = CONDUCTOR_INPUTS.name;
    let text = || format!("The annotation '{name}' must be a list of at most {MAX_INPUTS} names, such as [\"text\"].");
    parse(value).map(drop).ok_or_else(|| Flaw::Refused(text()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conductor_admits_what_it_lists_and_never_composers_state() {
        for (annotation, protects_parameters, expected) in [
            (None, true, ""),
            (None, false, "text step $step"),
            (Some((COMPOSER_VERSION, r#""0.12.0""#)), true, "text step $step"),
            (Some((CONDUCTOR_INPUTS.name, r#"["text","$composer"]"#)), false, "text"),
            (Some((CONDUCTOR_INPUTS.name, r#"["*"]"#)), true, "text step"),
            (Some((CONDUCTOR_INPUTS.name, r#"["*","$step"]"#)), true, "text step $step"),
            (Some((CONDUCTOR_INPUTS.name, r#""text""#)), true, ""),
        ] {
            let mut annotations = Parameters::default();
            if let Some((name, value)) = annotation {
                annotations.set(name, RawJson::checked(value));
            }
            let inputs = ConductorInputs::of(&annotations, protects_parameters);
            let names = ["text", "step", "$step", "$composer", "$resume"];
            let admitted = Vec::from_iter(names.into_iter().filter(|name| inputs.refusal(name).is_none()));
            assert_eq!(admitted.join(" "), expected, "{annotation:?}");
        }
    }
}
