//! Flags that remove something by its name, when nothing has that name.
//!
//! A script that runs twice names what it has removed already, which is harmless. A typing mistake leaves the value in place.

use protocol::spelling::{resembles, shown};
use serde_json::Value;

use crate::{
    Error,
    build::{BuildFlags, secrets_in},
    output, platform, secrets,
};

/// Whether `word` is probably a mistake for `name`. Names such as `host1` and `host2` differ on purpose.
pub fn is_misspelling(word: &str, name: &str) -> bool {
    let unnumbered = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "");
    resembles(word, name) && unnumbered(word) != unnumbered(name)
}

/// Warns of each of the `removed` names that is not `stored`. The same command sets those in `given`.
///
/// # Errors
/// If such a name resembles one that the command leaves unchanged, or includes a value.
pub fn check(noun: &str, removed: &[String], stored: &[&str], given: &[&str]) -> Result<(), Error> {
    let is_unchanged = |name: &&&str| !given.contains(*name) && removed.iter().all(|it| it != **name);
    for absent in removed.iter().filter(|name| !stored.contains(&name.as_str())) {
        let finding = format!("there is no {noun} {} to remove", shown(absent));
        let word = absent.split_once('=').map_or(absent.as_str(), |(name, _)| name);
        match stored.iter().filter(is_unchanged).find(|name| word == **name || is_misspelling(word, name)) {
            Some(meant) if !platform::is_wsk() => {
                return Err(Error::Usage(format!(
                    "{finding}; did you mean `{}`? If it was removed earlier, leave out its flag",
                    output::clean(meant)
                )));
            }
            _ => output::warning(finding),
        }
    }
    Ok(())
}

/// [`check`] for `--unset-secret`.
///
/// # Errors
/// If a name resembles one of the `stored` secrets that stays.
pub fn check_secrets(flags: &secrets::Flags, stored: &[String]) -> Result<(), Error> {
    let [stored, added] = [stored, flags.added()].map(|names| names.iter().map(String::as_str).collect::<Vec<_>>());
    check("passed secret", flags.removed(), &stored, &added)
}

/// [`check`] for `--unset-build-secret`, with the `stored` annotation of the build's settings.
///
/// # Errors
/// If a name resembles that of a build secret that stays.
pub fn check_build_secrets(flags: &BuildFlags, stored: Option<&Value>) -> Result<(), Error> {
    let added: Vec<&str> = flags.build_secret.iter().map(String::as_str).collect();
    check("build secret", &flags.unset_build_secret, &secrets_in(stored).collect::<Vec<_>>(), &added)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_refused_but_not_a_repeated_removal() {
        let passes = |removed: &[&str], given: &[&str]| {
            let removed: Vec<String> = removed.iter().map(|name| (*name).to_owned()).collect();
            check("variable", &removed, &["API_TOKEN", "HOST1", "A"], given).is_ok()
        };
        for name in ["API_TOKNE", "api_token", "API-TOKEN", "HOST1=x"] {
            assert!(!passes(&[name], &[]), "{name}");
        }
        assert!(passes(&["API_TOKEN", "HOST2", "B", "OLD"], &[]));
        assert!(passes(&["API_TOKNE"], &["API_TOKEN"]) && passes(&["API_TOKNE", "API_TOKEN"], &[]));
    }
}
