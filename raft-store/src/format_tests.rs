//! Frozen bytes of the formats on the disks of running clusters. A failure here means that a format has changed. That
//! requires a new version and an upgrade path, not new bytes in the test.

use std::collections::BTreeSet;

use openraft::{BasicNode, EntryPayload};
use protocol::{
    ActivationId, EntityName, EntityPath, FullyQualifiedName, SessionId, codec,
    command::{Command, CommandBody, ListEntry, MetaCommand, MetaKey, MetaOp, MetaTxn, Origin, ShardOp},
    entity::Collection,
    idempotency::KeyDigest,
    ids::NodeId,
    incident::{IncidentKey, IncidentKind},
    ordering::{OrderingKeys, OrderingTerms},
};

use crate::{
    format::{
        EntryError, EntryRecord, LogIdRecord, SnapshotMetaRecord, StoredMembershipRecord, VoteRecord, decode_entry,
        encode_entry,
    },
    key_spaces::{
        ByName, ByStart, CallWindows, CallsByKey, CountKey, Counts, DeadLetterOrdering, DelayKeys, DueByName,
        DueFunction, DueQueue, DueQueues, Fences, FirstPauseEnd, Holders, IncidentSummaries, IncidentSummary,
        Incidents, KeyPauses, KeySpace, List, ListKey, LogParts, MapExpiries, MapFailures, MapInputs, MapItem,
        MapItems, MapOutcomes, MapTemplates, MapUsages, Maps, Notices, OrderEntries, OrderEntry, OrderLinks, OrderList,
        OrderLists, PackageList, PauseEnds, RecordValue, Records, Replies, SessionRecord, Sessions, StartIntervals,
        StoredValue, UnfinishedSpace, UnfinishedTasks, UnfinishedValue, Values, WokenCalls, WokenCounts,
        current_generation_key, generation_prefix, log_key,
    },
    types::{Entry, GroupId, LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, Vote},
};

fn log_id() -> LogId {
    LogId::new(LeaderId { term: 3, node_id: 2 }, 0x0102)
}

fn membership() -> Membership {
    let voters = vec![BTreeSet::from([1, 2])];
    let nodes = [(1, "a:1"), (2, "b"), (3, "")].map(|(id, addr)| (id, BasicNode::new(addr)));
    Membership::new(voters, std::collections::BTreeMap::from(nodes)).unwrap()
}

fn name(text: &str) -> EntityName {
    EntityName::new(text).unwrap()
}

fn session() -> SessionId {
    SessionId { node: NodeId(2), incarnation: 5 }
}

fn id() -> ActivationId {
    ActivationId::from_bytes(*b"0123456789abcdef")
}

fn fqn() -> FullyQualifiedName {
    FullyQualifiedName::new(EntityPath { namespace: name("ns"), package: Some(name("p")) }, name("a"))
}

fn command(body: CommandBody) -> Entry {
    Entry { log_id: log_id(), payload: EntryPayload::Normal(Command { now_ms: 9, body }) }
}

/// Checks the bytes of a value, and that they read back as the same value.
macro_rules! frozen {
    ($value:expr, $type:ty, $bytes:literal) => {{
        let record = <$type>::from($value);
        let bytes = codec::encode(&record);
        assert_eq!(hex::encode(&bytes), $bytes, stringify!($type));
        assert_eq!(codec::decode::<$type>(&bytes).unwrap(), record);
        record
    }};
}

#[test]
fn votes_log_ids_and_memberships() {
    let record = frozen!(&log_id(), LogIdRecord, "01030000000000000002000000000000000201000000000000");
    assert_eq!(LogId::from(record), log_id());
    let vote = Vote { leader_id: LeaderId { term: 3, node_id: 2 }, committed: true };
    let record = frozen!(&vote, VoteRecord, "010300000000000000020000000000000001");
    assert_eq!(Vote::from(record), vote);
    let stored = StoredMembership::new(Some(log_id()), membership());
    let record = frozen!(
        &stored,
        StoredMembershipRecord,
        "01010300000000000000020000000000000002010000000000000100000000000000020000000000000001000000000000000200000000000000030000000000000001000000000000000300000000000000613a31020000000000000001000000000000006203000000000000000000000000000000"
    );
    assert_eq!(StoredMembership::try_from(record).unwrap(), stored);
    let meta = SnapshotMeta { last_log_id: None, last_membership: StoredMembership::default() };
    let record = frozen!(&meta, SnapshotMetaRecord, "01000000000000000000000000000000000000");
    assert_eq!(SnapshotMeta::try_from(record).unwrap(), meta);
}

#[test]
fn entries() {
    let write = MetaCommand::Write(MetaTxn {
        conditions: vec![],
        ops: vec![MetaOp::Put {
            key: MetaKey::Entity(fqn()),
            value: vec![0xee],
            list: Some(ListEntry { collection: Collection::Actions, updated_ms: 7 }),
        }],
    });
    let origin = Some(Origin { session: session(), sequence: 6 });
    let entries = [
        (
            Entry { log_id: log_id(), payload: EntryPayload::Blank },
            "f62cf68d0103000000000000000200000000000000020100000000000000000000",
        ),
        (
            Entry { log_id: log_id(), payload: EntryPayload::Membership(membership()) },
            "c54b5b7a01030000000000000002000000000000000201000000000000020000000100000000000000020000000000000001000000000000000200000000000000030000000000000001000000000000000300000000000000613a31020000000000000001000000000000006203000000000000000000000000000000",
        ),
        (
            command(CommandBody::Meta { origin, command: write }),
            "44789f540103000000000000000200000000000000020100000000000001000000090000000000000000000000010200000000000000050000000000000006000000000000000000000000000000000000000100000000000000000000000000000002000000000000006e73010100000000000000700100000000000000610100000000000000ee01000000000700000000000000",
        ),
        (
            command(CommandBody::Shard(vec![ShardOp::Start { id: id(), session: session(), attempt: 1 }])),
            "15f945cf0103000000000000000200000000000000020100000000000001000000090000000000000001000000010000000000000001000000303132333435363738396162636465660200000000000000050000000000000001000000",
        ),
    ];
    for (entry, expected) in entries {
        let bytes = encode_entry(&entry);
        assert_eq!(hex::encode(&bytes), expected, "{entry:?}");
        assert_eq!(decode_entry(&bytes).unwrap(), entry);
        // A change to any byte is detected.
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x10;
            assert!(matches!(decode_entry(&damaged), Err(EntryError::Checksum)), "byte {at}");
        }
        assert!(matches!(decode_entry(&bytes[..3]), Err(EntryError::Short)));
        assert!(EntryRecord::from(&entry).into_entry().is_ok());
    }
}

#[test]
fn values_of_the_state() {
    let value = StoredValue {
        revision: protocol::Revision(4),
        list: Some(ListEntry { collection: Collection::Packages, updated_ms: 7 }),
        value: vec![1, 2],
    };
    assert_eq!(hex::encode(codec::encode(&value)), "0104000000000000000103000000070000000000000002000000000000000102");
    // The record's own bytes are frozen with the commands that carry it.
    let record = protocol::Activation {
        namespace: name("ns"),
        name: name("a"),
        version: protocol::entity::SemVer::FIRST,
        subject: String::new(),
        activation_id: id(),
        cause: None,
        start_ms: 7,
        end_ms: None,
        duration_ms: None,
        response: protocol::activation::Response {
            status: protocol::ActivationStatus::Success,
            result: None,
            size: None,
        },
        logs: vec![],
        annotations: protocol::entity::Parameters::default(),
        publish: false,
        filter_name: "".into(),
    };
    let value = RecordValue { record: record.clone().into(), log_parts: 3, session: Some(session()) };
    let behind = hex::encode(codec::encode(&value)).replace(&hex::encode(codec::encode(&record)), "record ");
    assert_eq!(behind, "record 030000000102000000000000000500000000000000");
    let value = SessionRecord { incarnation: 5, node_name: "n".to_owned(), open: true };
    assert_eq!(hex::encode(codec::encode(&value)), "01050000000000000001000000000000006e01");
    let value = UnfinishedValue { started: Some(session()), ..UnfinishedValue::unstarted(name("ns"), None, 2) };
    assert_eq!(
        hex::encode(codec::encode(&value)),
        "0102000000000000006e7300020000000102000000000000000500000000000000"
    );
}

#[test]
fn values_of_ordering_keys() {
    let (own, other) = (hex::encode(id().as_bytes()), "07".repeat(16));
    let other_id = ActivationId::from_bytes([7; 16]);
    let terms = OrderingTerms { action: fqn(), keys: OrderingKeys::single("k"), limit: 9 };
    let action = "02000000000000006e73 01 010000000000000070 010000000000000061";
    let terms_bytes = format!("{action} 0100000000000000 01000000000000006b 00 09000000");
    let links = vec![OrderLinks { previous: None, next: Some(other_id) }];
    let entry = OrderEntry { terms: terms.clone(), accepted_as: id(), links };
    for (bytes, expected) in [
        (codec::encode(&terms), format!("01 {terms_bytes}")),
        (codec::encode(&entry), format!("01 {terms_bytes} {own} 0100000000000000 00 01 {other}")),
        (codec::encode(&OrderList { head: id(), tail: other_id, len: 2 }), format!("01 {own} {other} 02000000")),
        (codec::encode(&UnfinishedValue::blocked(name("ns"))), "01 02000000000000006e73 00 ffffffff 00".to_owned()),
    ] {
        assert_eq!(hex::encode(bytes), expected.replace(' ', ""));
    }
}

#[test]
fn values_of_due_calls() {
    let queue = DueQueue { unsorted: None, functions: vec![DueFunction { name: "a".into(), first: id() }] };
    let expected = format!("01 00 0100000000000000 010000000000000061 {}", id());
    assert_eq!(hex::encode(codec::encode(&queue)), expected.replace(' ', ""));
}

#[test]
fn keys() {
    fn key<S: KeySpace>(key: S::Key, expected: &str)
    where
        S::Key: PartialEq + std::fmt::Debug,
    {
        let bytes = S::key(&key);
        assert_eq!(hex::encode(&bytes), expected, "{}", S::NAME);
        assert_eq!(S::parse(&bytes), Some(key), "{}", S::NAME);
    }
    let place = || ListKey {
        namespace: name("ns"),
        collection: Collection::Actions,
        updated_ms: 7,
        package: Some(name("p")),
        name: name("a"),
    };
    key::<Values>(MetaKey::Entity(fqn()), "100100026e7300017061");
    key::<Values>(MetaKey::Subject("s".to_owned()), "100373");
    key::<List>(place(), "1100026e7301fffffffffffffff800017061");
    key::<PackageList>(place(), "1200026e7301000170fffffffffffffff861");
    let count = CountKey { namespace: name("ns"), collection: Collection::Rules, package: None };
    key::<Counts>(count, "1300026e7303");
    key::<Sessions>(NodeId(2), "140000000000000002");
    key::<Replies>((session(), 6), "15000000000000000200000000000000050000000000000006");
    key::<Records>((8, id()), "20000000080130313233343536373839616263646566");
    key::<ByStart>((8, name("ns"), 7, id()), "20000000080200026e73fffffffffffffff830313233343536373839616263646566");
    key::<ByName>(
        (8, name("ns"), "p/a".into(), 7, id()),
        "20000000080300026e730003702f61fffffffffffffff830313233343536373839616263646566",
    );
    key::<LogParts>(
        (8, id(), session(), 1),
        "200000000806303132333435363738396162636465660000000000000002000000000000000500000001",
    );
    key::<UnfinishedSpace>(id(), "2130313233343536373839616263646566");
    key::<UnfinishedTasks>(
        (name("ns"), "a".to_owned(), "p".to_owned(), id()),
        "3700026e7300016100017030313233343536373839616263646566",
    );
    key::<OrderLists>((name("ns"), fqn().to_string(), "k".to_owned()), "5000026e7300066e732f702f616b");
    key::<OrderEntries>(id(), "5130313233343536373839616263646566");
    key::<DeadLetterOrdering>(id(), "5230313233343536373839616263646566");
    let ordering_key = || (name("ns"), "a".to_owned(), "k".to_owned());
    key::<StartIntervals>(id(), "9430313233343536373839616263646566");
    key::<KeyPauses>(ordering_key(), "9500026e730001616b");
    key::<PauseEnds>((7, ordering_key()), "96000000000000000700026e730001616b");
    key::<FirstPauseEnd>((), "97");
    key::<CallsByKey>((name("ns"), KeyDigest(7)), "5600026e7300000000000000000000000000000007");
    key::<DelayKeys>(id(), "5730313233343536373839616263646566");
    key::<DueQueues>(name("ns"), "906e73");
    key::<DueByName>((name("ns"), "a".into(), id()), "9100026e7300016130313233343536373839616263646566");
    key::<WokenCalls>(id(), "9230313233343536373839616263646566");
    key::<WokenCounts>((name("ns"), Some("a".into())), "9300026e7361");
    key::<WokenCounts>((name("ns"), None), "9300026e73");
    let incident = IncidentKey::parse(IncidentKind::Worker, "ns/a#p").unwrap();
    key::<Incidents>(incident, "5800026e7304000161000170");
    key::<CallWindows>(IncidentKey::parse(IncidentKind::Calls, "ns/a").unwrap(), "7800026e73080001610000");
    key::<Notices>((name("ns"), 7), "5900026e730000000000000007");
    key::<IncidentSummaries>(name("ns"), "5a6e73");
    key::<Maps>((name("ns"), id()), "6000026e73cfcecdcccbcac9c8c7c69e9d9c9b9a99");
    key::<MapUsages>(name("ns"), "616e73");
    key::<MapTemplates>(id(), "6230313233343536373839616263646566");
    key::<MapInputs>((id(), 7), "633031323334353637383961626364656600000007");
    key::<MapOutcomes>((id(), 7), "643031323334353637383961626364656600000007");
    key::<MapFailures>((id(), 7), "653031323334353637383961626364656600000007");
    key::<MapItems>(
        (id(), ActivationId::from_bytes([7; 16])),
        "663031323334353637383961626364656607070707070707070707070707070707",
    );
    key::<MapExpiries>((7, id()), "67000000000000000730313233343536373839616263646566");
    key::<Fences>(NodeId(2), "250000000000000002");
    key::<Holders>((session(), id()), "260000000000000002000000000000000530313233343536373839616263646566");
    assert_eq!(hex::encode(log_key(GroupId::Shard(protocol::ShardId(1)), 0x0102)), "00000002040000000000000102");
    assert_eq!(hex::encode(generation_prefix(GroupId::Meta, 3)), "0000000000000003");
    assert_eq!(hex::encode(current_generation_key(GroupId::Meta)), "000000000000000000");
}

#[test]
fn map_items_and_incident_summaries_have_their_frozen_bytes() {
    let item = MapItem { inputs: vec![1], retries: 2, losses: 3, step: Some(id()) };
    assert_eq!(
        hex::encode(codec::encode(&item)),
        "0101000000000000000100000002000000030000000130313233343536373839616263646566"
    );
    let summary = IncidentSummary { incidents: 1, newest_notice: 2 };
    assert_eq!(hex::encode(codec::encode(&summary)), "01010000000200000000000000");
}
