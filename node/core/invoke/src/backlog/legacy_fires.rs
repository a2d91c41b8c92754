//! Converts the fires that releases before 0.8.0 accepted. They name no sender, and their headers hold the caller's key.

use protocol::{
    RawJson,
    call::{ActionCall, Sender},
    json::{Members, ObjectWriter},
};
use whisp_entities::arguments::overlay;

use crate::job::HEADERS;

const KEY_HEADER: &str = "authorization";

/// Gives the activation of a rule its sender, and removes the key from its arguments. Later fires stay as they are.
///
/// A webhook never passed on a key, and its event has members only if it has a `content-type`. Other feeds had no headers.
pub(super) fn upgrade(work: &mut ActionCall) {
    if work.lineage.chain.sender.is_some() {
        return;
    }
    let Ok(input) = Members::parse(&work.arguments) else { return };
    let Some(Ok(headers)) = input.get(HEADERS).map(|headers| Members::parse(headers.get())) else { return };
    if headers.get(KEY_HEADER).is_some() {
        let mut kept = ObjectWriter::new(String::new());
        headers.iter().filter(|(name, _)| *name != KEY_HEADER).for_each(|(name, value)| kept.raw(name, value.get()));
        let replacement = RawJson::object([(HEADERS, &kept.into_json())]);
        if let Ok(arguments) = overlay(&input.to_json(&work.arguments), &replacement) {
            work.arguments = (&arguments).into();
        }
    } else if !headers.is_empty() {
        work.lineage.chain.sender = Some(Sender::Outsider);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::fixtures;

    #[test]
    fn the_headers_tell_the_sender_and_lose_the_key() {
        for (stored, headers, kept, sender) in [
            (None, r#"{"host":"a","authorization":"Basic a"}"#, r#"{"host":"a"}"#, Sender::Member),
            (None, r#"{"content-type":"a"}"#, r#"{"content-type":"a"}"#, Sender::Outsider),
            (None, "{}", "{}", Sender::Member),
            (Some(Sender::Member), r#"{"host":"a"}"#, r#"{"host":"a"}"#, Sender::Member),
        ] {
            let input = |headers| format!(r#"{{"a":1,"__ow_headers":{headers}}}"#);
            let mut work = ActionCall { arguments: input(headers).into(), ..fixtures::work() };
            work.lineage.chain.sender = stored;
            upgrade(&mut work);
            assert_eq!((work.sender(), work.arguments), (sender, input(kept).into()));
        }
    }
}
