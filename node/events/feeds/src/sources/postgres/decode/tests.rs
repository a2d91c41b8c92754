use pg_walstream::{ColumnInfo, encode_message_to_bytes};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::sources::postgres::keys::ordering_keys;

const TABLE: u32 = 20_000;

fn encode(message: &Message) -> Vec<u8> {
    encode_message_to_bytes(message, 1).to_vec()
}

/// `public.notes (id int4 PRIMARY KEY, body jsonb)`.
fn relation() -> Vec<u8> {
    let columns = vec![ColumnInfo::new(1, "id".into(), 23, -1), ColumnInfo::new(0, "body".into(), 3802, -1)];
    let (namespace, relation_name) = ("public".into(), "notes".into());
    encode(&Message::Relation { relation_id: TABLE, namespace, relation_name, replica_identity: b'd', columns })
}

fn insert(id: u32, body: impl Into<Vec<u8>>) -> Vec<u8> {
    let tuple = TupleData::new(vec![ColumnData::text(id.to_string().into()), ColumnData::text(body.into())]);
    encode(&Message::Insert { relation_id: TABLE, tuple })
}

/// The next transaction's commit record may start where this one's ends, at `lsn + 8`.
fn transaction(lsn: u64, changes: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let begin = encode(&Message::Begin { final_lsn: lsn, timestamp: 1_500_000, xid: 7 });
    let commit = encode(&Message::Commit { flags: 0, commit_lsn: lsn, end_lsn: lsn + 8, timestamp: 1_500_000 });
    [vec![begin, relation()], changes, vec![commit]].concat()
}

fn decode(after: Progress, messages: &[Vec<u8>]) -> (Vec<(Event, Progress)>, Progress) {
    let mut decoder = Decoder::after(after);
    let events = messages.iter().flat_map(|data| decoder.decode(data, data.len()).unwrap()).collect();
    (events, decoder.progress())
}

#[test]
fn resuming_after_any_event_yields_exactly_the_rest() {
    let truncate = encode(&Message::Truncate { relation_ids: vec![TABLE, TABLE], flags: 0 });
    let messages = [
        transaction(96, vec![insert(1, "1"), insert(2, *b"\xff"), truncate, insert(3, "3")]),
        transaction(104, vec![]),
        transaction(112, vec![insert(4, "4"), insert(5, "5")]),
    ]
    .concat();
    let (all, end) = decode(Progress::at(96), &messages);
    assert_eq!((all.len(), end), (7, Progress::at(120)));
    for (at, (_, progress)) in all.iter().enumerate() {
        assert_eq!(decode(*progress, &messages), (all[at + 1..].to_vec(), end));
    }
    assert_eq!(decode(Progress::at(112), &messages).0, all[5..]);
    assert_eq!(decode(Progress::at(500), &messages), (vec![], Progress::at(500)));
}

#[test]
fn the_payload_names_its_transaction() {
    let (events, _) = decode(Progress::at(0), &transaction(0x1_0000_00A0, vec![insert(1, r#"{"a": 1}"#)]));
    let [(Event::Fire(payload), _)] = &events[..] else { panic!("{events:?}") };
    let expected = json!({
        "operation": "insert", "schema": "public", "table": "notes", "new": {"id": 1, "body": {"a": 1}},
        "lsn": "1/A0", "index": 0, "xid": 7, "commitTime": "2000-01-01T00:00:01.5Z",
    });
    assert_eq!(payload.read::<Value>().unwrap(), expected);
}

#[test]
fn a_change_that_cannot_fire_fails_alone() {
    let deep = "[".repeat(600) + &"]".repeat(600);
    let large = format!("\"{}\"", "x".repeat(MAX_PAYLOAD));
    for (change, cause) in [
        (insert(1, *b"\xff"), "column body is not UTF-8"),
        (insert(1, deep), "nested deeper"),
        (insert(1, large), "a payload may have 900000"),
        (encode(&Message::Insert { relation_id: TABLE, tuple: TupleData::new(vec![]) }), "columns differ"),
    ] {
        let (events, _) = decode(Progress::at(0), &transaction(16, vec![change, insert(2, "2")]));
        let [(Event::Failed(text), _), (Event::Fire(_), _)] = &events[..] else { panic!("{cause}") };
        assert!(text.starts_with("skipped change 0 to public.notes of the transaction at LSN 0/10"), "{text}");
        assert!(text.contains(cause), "{text}");
    }
}

#[test]
fn a_change_holds_its_old_and_new_key_or_else_its_table() {
    let id = |text: &str| ColumnData::text(text.into());
    let row = |id: ColumnData| TupleData::new(vec![id, ColumnData::null()]);
    let update = |old: Option<ColumnData>, new: ColumnData| {
        let key_type = old.is_some().then_some('K');
        encode(&Message::Update { relation_id: TABLE, old_tuple: old.map(row), new_tuple: row(new), key_type })
    };
    for (change, expected) in [
        (insert(1, "0"), "public.notes/1"),
        (update(None, id("1")), "public.notes/1"),
        (update(Some(id("1")), id("2")), "public.notes/1 public.notes/2"),
        (update(Some(id("1")), ColumnData::unchanged()), "public.notes/1"),
        (update(None, ColumnData::unchanged()), "public.notes"),
        (encode(&Message::Delete { relation_id: TABLE, old_tuple: row(id("2")), key_type: 'K' }), "public.notes/2"),
        (encode(&Message::Truncate { relation_ids: vec![TABLE], flags: 0 }), "public.notes"),
    ] {
        let mut decoder = Decoder::after(Progress::at(0));
        decoder.set_primary_key(&relation(), vec!["id".into()]);
        let messages = transaction(16, vec![change]);
        let (event, _) = messages.iter().find_map(|data| decoder.decode(data, data.len()).unwrap().pop()).unwrap();
        assert_eq!(ordering_keys(&event).unwrap().as_slice().join(" "), expected, "{event:?}");
    }
}

proptest! {
    #[test]
    fn corrupt_messages_never_panic_or_move_the_position_back(
        edits in prop::collection::vec((0..4_usize, any::<prop::sample::Index>(), any::<u8>()), 1..6),
    ) {
        let mut messages = transaction(16, vec![insert(1, "[1]")]);
        for (message, at, byte) in edits {
            *at.get_mut(&mut messages[message]) = byte;
        }
        let mut decoder = Decoder::after(Progress::at(8));
        for data in &messages {
            let before = decoder.progress();
            let _ = decoder.decode(data, data.len());
            prop_assert!(decoder.progress() >= before);
        }
    }
}
