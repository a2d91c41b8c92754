//! Converts the fires that releases before 0.8.0 accepted. They name no sender, and their headers hold the caller's key.

use protocol::{
    RawJson,
    command::AcceptedWork,
    json::{Members, ObjectWriter},
};
use whisp_entities::arguments::overlay;

use crate::{call_chain::Sender, job::HEADERS, lineage::Lineage};

const KEY_HEADER: &str = "authorization";

/// Gives the activation of a rule its sender, and removes the key from its arguments. Later fires stay as they are.
///
/// A webhook never passed on a key, and its event has members only if it has a `content-type`. Other feeds had no headers.
pub(super) fn upgrade(work: &mut AcceptedWork) {
    if Lineage::of(work).chain.sender.is_some() {
        return;
    }
    let Ok(input) = Members::parse(&work.arguments) else { return };
    let Some(Ok(headers)) = input.get(HEADERS).map(|headers| Members::parse(headers.get())) else { return };
    if headers.get(KEY_HEADER).is_some() {
        let mut kept = ObjectWriter::new(String::new());
        headers.iter().filter(|(name, _)| *name != KEY_HEADER).for_each(|(name, value)| kept.raw(name, value.get()));
        let replacement = RawJson::object([(HEADERS, &kept.into_json())]);
        if let Ok(arguments) = overlay(&input.to_json(&work.arguments), &replacement) {
            work.arguments = arguments.as_str().to_owned();
        }
    } else if !headers.is_empty() {
        Lineage::update(work, |lineage| lineage.chain.sender = Some(Sender::Outsider));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::fixtures;

    #[test]
    fn the_headers_tell_the_sender_and_lose_the_key() {
        for (id, headers, kept, sender) in [
            ("t", r#"{"host":"a","authorization":"Basic a"}"#, r#"{"host":"a"}"#, Sender::Member),
            ("t", r#"{"content-type":"a"}"#, r#"{"content-type":"a"}"#, Sender::Outsider),
            ("t", "{}", "{}", Sender::Member),
            ("t~whisp~member", r#"{"host":"a"}"#, r#"{"host":"a"}"#, Sender::Member),
        ] {
            let input = |headers| format!(r#"{{"a":1,"__ow_headers":{headers}}}"#);
            let mut work = AcceptedWork { transaction_id: id.into(), arguments: input(headers), ..fixtures::work() };
            upgrade(&mut work);
            assert_eq!((Lineage::sender(&work), work.arguments), (sender, input(kept)));
        }
    }
}
