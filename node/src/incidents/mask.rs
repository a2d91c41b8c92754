//! Removes from an incident's message what must not leave the cluster. The values that failed work had itself are
//! [already masked](protocol::incident::error_text).

use std::sync::Arc;

use protocol::{
    entity::Exec,
    incident::{Incident, IncidentKey, error_text::MASK, shorten},
};
use whisp_base::background;
use whisp_containers::logs::{LogMask, SecretPatterns};
use whisp_entities::{
    Entities, EntityError,
    secrets::{SecretName, sensitive_values},
};

const MAX_SHOWN_BYTES: usize = 400;
/// A longer run of letters and digits may be a key. An activation's ID has this many.
const MAX_WORD_BYTES: usize = 32;
/// In a message that was cut, this much of a secret's beginning counts as the secret.
const MIN_PREFIX_BYTES: usize = 8;
const WITHHELD: &str = "`whisp notify incidents` shows the error.";

/// Empty for a recovery, which needs no cause.
pub(super) async fn message(entities: &Entities, key: &IncidentKey, incident: &Incident) -> String {
    if !incident.is_open() && !incident.has_unannounced_failures() {
        return String::new();
    }
    let text = incident.message.clone();
    match current_values(entities, key).await {
        Ok(values) => background::blocking(move || without(values, &text)).await,
        Err(error) => {
            tracing::warn!(subject = %key, %error, "failed to read the secrets to mask; withholding the message");
            WITHHELD.to_owned()
        }
    }
}

/// The namespace's secrets, and the parameters of the subject if it is an action.
async fn current_values(entities: &Entities, key: &IncidentKey) -> Result<Vec<String>, EntityError> {
    let (reader, namespace) = (entities.clone(), key.namespace.clone());
    let secrets = entities.secrets(namespace.clone()).await?;
    let read = move || -> Result<Vec<String>, EntityError> {
        let mut values = Vec::new();
        for secret in secrets {
            let name = SecretName::new(&secret.name).map_err(EntityError::Corrupted)?;
            values.extend(reader.secret_value(&namespace, &name)?.map(|(_, value)| value));
        }
        Ok(values)
    };
    let mut values = background::blocking(read).await?;

    let Some(name) = key.entity() else { return Ok(values) };
    let action = match entities.resolve(&key.namespace, &name).await {
        Err(EntityError::Refused(..)) => return Ok(values),
        action => action?,
    };
    let mut actions = vec![action.clone()];
    if let Exec::Sequence { components } = &action.action.exec {
        for component in components {
            actions.extend(entities.resolve(&key.namespace, component).await.ok());
        }
    }
    values.extend(actions.iter().flat_map(|action| sensitive_values(action, entities.keyring())));
    Ok(values)
}

/// `text` on one line, without `secrets`, passwords in URLs and anything that looks like a key.
fn without(secrets: Vec<String>, text: &str) -> String {
    let was_cut = text.ends_with('…');
    let beginnings = secrets.iter().filter(|secret| was_cut && secret.len() > MIN_PREFIX_BYTES);
    let end = beginnings.filter_map(|secret| text.find(&secret[..secret.floor_char_boundary(MIN_PREFIX_BYTES)])).min();
    let text = shorten(text, end.unwrap_or(text.len()));
    let text = LogMask::new(Some(Arc::new(SecretPatterns::new(secrets))), &[]).apply(&text);
    let words = text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty());
    shorten(&words.map(mask_word).collect::<Vec<_>>().join(" "), MAX_SHOWN_BYTES)
}

fn mask_word(word: &str) -> String {
    let with_login = word.split_once("://").and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?.1)));
    let shown = with_login.map_or_else(|| word.to_owned(), |(scheme, host)| format!("{scheme}://{MASK}@{host}"));
    let keys = word.split(|c: char| !c.is_ascii_alphanumeric()).filter(|run| run.len() > MAX_WORD_BYTES);
    keys.fold(shown, |shown, key| shown.replace(key, MASK))
}

#[cfg(test)]
mod tests {
    use protocol::incident::MAX_MESSAGE_BYTES;

    use super::*;

    #[test]
    fn secrets_logins_and_keys_are_masked_on_one_line() {
        let text = format!("hunter2 failed\n\u{1b}at postgres://ada:p@ss@db/shop with id:{}", "k".repeat(64));
        assert_eq!(without(vec!["hunter2".to_owned()], &text), "*** failed at postgres://***@db/shop with id:***");
    }

    #[test]
    fn a_secret_that_the_shard_has_cut_is_not_shown() {
        let secret = "abc-".repeat(500);
        let stored = shorten(&format!("bad key {secret}"), MAX_MESSAGE_BYTES);
        assert_eq!(without(vec![secret], &stored), "bad key …");
    }
}
