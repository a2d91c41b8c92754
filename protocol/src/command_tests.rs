//! Frozen bytes of the commands and replies in the logs and states of running clusters. A failure here means that a
//! format has changed. That requires a new variant at the end of its enum, not new bytes in the fixture.

use std::fmt::Debug;

use serde::{Serialize, de::DeserializeOwned};

use super::*;
use crate::{
    ActivationStatus, RawJson,
    activation::Response,
    codec,
    entity::{parameters::Parameters, version::SemVer},
    names::EntityPath,
};

/// `name hex` per line.
const FROZEN: &str = include_str!("fixtures/commands.hex");

fn name(text: &str) -> EntityName {
    EntityName::new(text).unwrap()
}

fn fqn() -> FullyQualifiedName {
    FullyQualifiedName::new(EntityPath::package(name("ns"), name("p")), name("a"))
}

fn id() -> ActivationId {
    ActivationId::from_bytes(*b"0123456789abcdef")
}

fn session() -> SessionId {
    SessionId { node: NodeId(2), incarnation: 5 }
}

fn record() -> Activation {
    Activation {
        namespace: name("ns"),
        name: name("a"),
        version: SemVer::FIRST,
        subject: "s".to_owned(),
        activation_id: id(),
        cause: Some(id()),
        start_ms: 7,
        end_ms: Some(8),
        duration_ms: Some(1),
        response: Response { status: ActivationStatus::WhiskError, result: Some(RawJson::null()), size: Some(4) },
        logs: vec!["l".to_owned()],
        annotations: Parameters::default(),
        publish: true,
        filter_name: "p/a".into(),
    }
}

/// Collects encodings to compare with the fixture.
#[derive(Default)]
struct Check {
    lines: Vec<String>,
}

impl Check {
    fn value<T: Serialize + DeserializeOwned + PartialEq + Debug>(&mut self, name: &str, value: &T) {
        let bytes = codec::encode(value);
        assert_eq!(codec::decode::<T>(&bytes).unwrap(), *value, "{name}");
        assert_eq!(codec::encoded_len(value), bytes.len() as u64, "{name}");
        self.lines.push(format!("{name} {}", hex::encode(&bytes)));
    }

    fn end(self) {
        let frozen: Vec<&str> = FROZEN.lines().collect();
        let now = self.lines.join("\n");
        assert_eq!(self.lines, frozen, "the bytes are now:\n{now}\n");
    }
}

#[test]
fn commands_and_replies_have_their_frozen_bytes() {
    let mut check = Check::default();
    let keys = [
        ("entity", MetaKey::Entity(fqn())),
        ("code", MetaKey::Code(fqn())),
        ("subject", MetaKey::Subject("s".to_owned())),
        ("auth-key", MetaKey::AuthKey("u".to_owned())),
        ("limits", MetaKey::Limits(name("ns"))),
        ("setting", MetaKey::Setting("x".to_owned())),
    ];
    for (kind, key) in &keys {
        check.value(&format!("key-{kind}"), key);
    }
    let key = keys[2].1.clone();
    check.value("condition-absent", &Condition::Absent(key.clone()));
    check.value("condition-exists", &Condition::Exists(key.clone()));
    check.value("condition-at", &Condition::At(key.clone(), Revision(3)));
    check.value("condition-package-empty", &Condition::PackageEmpty(fqn()));
    for collection in [Collection::Actions, Collection::Triggers, Collection::Rules, Collection::Packages] {
        let list = Some(ListEntry { collection, updated_ms: 7 });
        check.value(&format!("op-put-{collection:?}"), &MetaOp::Put { key: key.clone(), value: vec![1, 2], list });
    }
    check.value("op-delete", &MetaOp::Delete(key));
    check.value("op-delete-contents", &MetaOp::DeletePackageContents(fqn()));

    let meta = |command| Command {
        now_ms: 9,
        body: CommandBody::Meta { origin: Some(Origin { session: session(), sequence: 6 }), command },
    };
    check.value("write", &meta(MetaCommand::Write(MetaTxn::default())));
    check.value("open", &meta(MetaCommand::OpenSession { node: NodeId(2), node_name: "n".to_owned() }));
    check.value("expire", &meta(MetaCommand::ExpireSession { session: session() }));

    let (id, session) = (id(), session());
    let accept = Accept { owner: session, work: vec![1, 2], if_lost: record(), started: true, backlog_limit: 9 };
    let lines = vec!["l".to_owned()];
    let ops = vec![
        ShardOp::Accept(Arc::new(accept)),
        ShardOp::Start { id, session, attempt: 1 },
        ShardOp::Finish(Arc::new(Finish { session, record: record().into(), log_parts: 3, store: true })),
        ShardOp::Fence { session, node_name: "n".to_owned() },
        ShardOp::Assign { id, session, attempt: 1 },
        ShardOp::DropBefore { day: 4 },
        ShardOp::LogPart { session, namespace: name("ns"), id, part: 2, lines },
        ShardOp::Release { id, session, attempt: 1 },
    ];
    for op in ops {
        check.value("shard", &Command { now_ms: 9, body: CommandBody::Shard(vec![op]) });
    }

    check.value("reply-none", &Reply::None);
    for reply in [
        MetaReply::Written { revision: Revision(3) },
        MetaReply::ConditionFailed { index: 1 },
        MetaReply::SessionOpened { session, closed: Some(session) },
        MetaReply::SessionExpired(true),
        MetaReply::SessionClosed,
        MetaReply::SequenceForgotten,
    ] {
        check.value("reply-meta", &Reply::Meta(reply));
    }
    let replies = vec![
        ShardReply::Accepted,
        ShardReply::Duplicate,
        ShardReply::BacklogFull { count: 1 },
        ShardReply::IdOutOfRange,
        ShardReply::Granted,
        ShardReply::NotGranted,
        ShardReply::Finished,
        ShardReply::Dropped,
        ShardReply::Fenced { taken_back: 1, lost: 2 },
        ShardReply::Assigned,
        ShardReply::NotAssigned,
        ShardReply::SessionFenced,
        ShardReply::DroppedBefore,
        ShardReply::LogPartStored,
    ];
    check.value("reply-shard", &Reply::Shard(replies));
    check.value("reply-shard-later", &Reply::Shard(vec![ShardReply::ChecksumBegun, ShardReply::Released]));

    let work = crate::call::ActionCall {
        activation_id: id,
        action: fqn(),
        binding: Some(fqn()),
        version: crate::call::Version::Routed(Revision(3)),
        subject: "s".to_owned(),
        namespace: name("ns"),
        principal: crate::call::Principal::Key("u".to_owned()),
        lineage: "t".into(),
        arguments: "{}".into(),
        init_env: vec![("K".to_owned(), "v".to_owned())],
        cause: None,
        received_ms: 7,
        extra_logging: false,
    };
    check.value("work", &work);
    check.value("condition-voters", &Condition::Voters(vec![NodeId(1), NodeId(2)]));
    check.value("checksum", &meta(MetaCommand::Checksum));
    check.value("checksum", &Command { now_ms: 9, body: CommandBody::Shard(vec![ShardOp::Checksum]) });
    check.value("reply-checksum", &Reply::Meta(MetaReply::ChecksumBegun));
    check.value("reply-checksum", &Reply::Shard(vec![ShardReply::ChecksumBegun]));
    check.end();
}

#[test]
fn reopening_a_session_has_its_frozen_bytes_and_needs_level_2() {
    let expired = SessionId { node: NodeId(2), incarnation: 3 };
    let reopen = MetaCommand::ReopenSession { expired, node_name: "n".to_owned() };
    assert_eq!(hex::encode(codec::encode(&reopen)), "01040000000200000000000000030000000000000001000000000000006e");
    assert_eq!(reopen.required_level(), crate::level::FeatureLevel::V2);
}

#[test]
fn forgetting_sessions_has_its_frozen_bytes_and_needs_level_6() {
    let command = MetaCommand::ForgetSession { session: session() };
    assert_eq!(hex::encode(codec::encode(&command)), "010500000002000000000000000500000000000000");
    let forgotten = crate::forgotten::ForgottenSessions::default().with(session(), &[NodeId(3)]);
    let op = ShardOp::ForgetSessions(Arc::new(forgotten));
    let frozen = "01190000000500000000000000010000000000000003000000000000000000000000000000";
    assert_eq!(hex::encode(codec::encode(&op)), frozen);
    assert_eq!([command.required_level(), op.required_level()], [FeatureLevel::V6; 2]);
}

#[test]
fn byte_fields_are_encoded_as_sequences_of_bytes() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Fast(#[serde(with = "codec::bytes")] Vec<u8>);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Slow(Vec<u8>);
    let bytes = vec![0, 1, 255];
    assert_eq!(codec::encode(&Fast(bytes.clone())), codec::encode(&Slow(bytes.clone())));
    assert_eq!(codec::decode::<Fast>(&codec::encode(&Slow(bytes.clone()))).unwrap(), Fast(bytes));
}
