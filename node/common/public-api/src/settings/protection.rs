//! Finds the annotations that ask for protection which Whisp does not give. Storing one would leave open what its
//! author believes to be closed.

use protocol::{
    RawJson,
    annotations::{CONDUCTOR, REQUIRE_WHISK_AUTH, is_web_exported, required_web_auth},
    spelling::{letters, resembles, shown},
};

use super::{
    Annotated::{App, Binding, Function, Package, Rule, Sequence, Trigger},
    PROTECT_PARAMETERS, RAW_HTTP, Subject, conductor, looks_off,
};

/// Each such annotation of `subject`, with the text of its 400.
pub fn refusals<'a>(subject: &'a Subject<'_>) -> impl Iterator<Item = (&'a str, String)> + 'a {
    subject.annotations.0.iter().filter_map(|annotation| {
        let key: &str = &annotation.key;
        let consequence = consequence(key, &annotation.value, subject)?;
        Some((key, format!("The annotation '{}' {consequence}", shown(key))))
    })
}

fn consequence(key: &str, value: &RawJson, subject: &Subject<'_>) -> Option<&'static str> {
    // Whether a function is open depends on its other annotations.
    let is_web = || subject.is_complete && is_web_exported(subject.annotations);
    let is_on = || value.is_truthy() && !looks_off(value);
    Some(match subject.entity {
        Trigger | Rule => return None,
        Function | Sequence if key == REQUIRE_WHISK_AUTH => {
            return (is_web() && is_no_secret(value)).then_some(
                "protects nothing, because anyone can guess its text. Give it a long random secret, or true or false \
                 without quotes.",
            );
        }
        Function if key == CONDUCTOR => {
            let needs_list = PROTECT_PARAMETERS.is_on(subject.annotations) && !RAW_HTTP.is_on(subject.annotations);
            return (is_web() && needs_list && conductor::lacks_list(subject.annotations)).then_some(
                "would let visitors skip steps, because a conductor gets their input in the same object as its state. \
                 List the names that they may send in the annotation 'conductor-inputs', such as [\"text\"] or [], or \
                 make the action a raw web action.",
            );
        }
        _ if letters(key) == "disabledownload" && is_on() => {
            "is not supported, so whoever may read an action would get its code. Keep secrets out of the code, and \
             remove the annotation."
        }
        _ if !(asks_for_login(key) && is_on()) => return None,
        Function | Sequence if !is_web() || required_web_auth(subject.annotations).is_some() => return None,
        Function | Sequence => {
            "is not supported, so anyone could call the web action. Set 'require-whisk-auth', or check callers in the \
             code and remove the annotation."
        }
        App => "does not protect an app. Remove it, and set the app's access to team or private.",
        Package | Binding => {
            "does not protect the actions of a package. Remove it, and set 'require-whisk-auth' on each web action."
        }
    })
}

fn asks_for_login(key: &str) -> bool {
    let name = letters(key);
    let has_login = name.replace("authori", "auth").replace("author", "").contains("auth") || name.contains("login");
    name.starts_with("require") && has_login
        || matches!(name.as_str(), "websecure" | "webauth" | "basicauth" | "whiskauth")
        || resembles(key, REQUIRE_WHISK_AUTH)
}

/// Whether `value` is what a script leaves when it lacks a variable, or a boolean in quotes.
fn is_no_secret(value: &RawJson) -> bool {
    let Ok(text) = value.read::<String>() else { return false };
    let is_variable = |name: &str| name.len() > 1 && name.chars().all(|c| c.is_ascii_uppercase() || "_{}".contains(c));
    ["", "true", "false", "yes", "no", "null", "none", "undefined"].contains(&text.trim().to_lowercase().as_str())
        || text.strip_prefix('$').is_some_and(is_variable)
}
