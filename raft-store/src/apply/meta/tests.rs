//! Tests of the `meta` state machine, on an in-memory state.

use std::ops::ControlFlow;

use protocol::{
    EntityName, EntityPath, FullyQualifiedName, Revision, SessionId,
    command::{Condition, ListEntry, MetaCommand, MetaKey, MetaOp, MetaReply, MetaTxn, Origin, REPLY_WINDOW},
    document::{Document, Table},
    entity::{
        Collection,
        history::{History, archive_keys},
    },
    ids::NodeId,
};

use super::{MetaChange, apply};
use crate::{
    apply::{self as common, MapState, ReadState, scan_prefix},
    format::{MembershipRecord, StoredMembershipRecord},
    key_spaces::{CountKey, Counts, HighestSequence, KeySpace, MembershipSpace, Replies, Values, list_prefix},
};

fn name(text: &str) -> EntityName {
    EntityName::new(text).unwrap()
}

fn fqn(package: Option<&str>, entity: &str) -> FullyQualifiedName {
    FullyQualifiedName::new(EntityPath { namespace: name("ns"), package: package.map(name) }, name(entity))
}

fn key(package: Option<&str>, entity: &str) -> MetaKey {
    MetaKey::Entity(fqn(package, entity))
}

fn put(key: MetaKey, value: &[u8], updated_ms: u64) -> MetaOp {
    let list = Some(ListEntry { collection: Collection::Actions, updated_ms });
    MetaOp::Put { key, value: value.to_vec(), list }
}

fn write(conditions: Vec<Condition>, ops: Vec<MetaOp>) -> MetaCommand {
    MetaCommand::Write(MetaTxn { conditions, ops })
}

/// A state with its applied index.
#[derive(Default)]
struct Meta {
    state: MapState,
    index: u64,
    changes: Vec<MetaChange>,
}

impl Meta {
    fn run(&mut self, origin: Option<Origin>, command: &MetaCommand) -> MetaReply {
        self.index += 1;
        self.changes.clear();
        apply(&mut self.state, self.index, origin, command, &mut self.changes).unwrap()
    }

    fn write(&mut self, conditions: Vec<Condition>, ops: Vec<MetaOp>) -> MetaReply {
        self.run(None, &write(conditions, ops))
    }

    fn open(&mut self, node: u64) -> MetaReply {
        self.run(None, &MetaCommand::OpenSession { node: NodeId(node), node_name: format!("n{node}") })
    }

    fn listed(&self, package: Option<&str>) -> Vec<String> {
        let mut names = Vec::new();
        let package = package.map(name);
        scan_prefix(&self.state, &list_prefix(&name("ns"), Collection::Actions, package.as_ref()), &mut |key, _| {
            names.push(match package {
                None => FullyQualifiedName::from(common::key::<crate::key_spaces::List>(key)?).to_string(),
                Some(_) => FullyQualifiedName::from(common::key::<crate::key_spaces::PackageList>(key)?).to_string(),
            });
            Ok(ControlFlow::Continue(()))
        })
        .unwrap();
        names
    }

    fn count(&self, package: Option<&str>) -> u64 {
        let key = CountKey { namespace: name("ns"), collection: Collection::Actions, package: package.map(name) };
        common::get::<Counts>(&self.state, &key).unwrap().unwrap_or(0)
    }
}

#[test]
fn a_write_applies_only_if_all_conditions_hold() {
    let mut meta = Meta::default();
    let a = key(None, "a");
    assert_eq!(
        meta.write(vec![Condition::Absent(a.clone())], vec![put(a.clone(), b"1", 10)]),
        MetaReply::Written { revision: Revision(1) }
    );
    let before = meta.state.clone();
    let failing = [
        vec![Condition::Absent(a.clone())],
        vec![Condition::Exists(a.clone()), Condition::Exists(key(None, "b"))],
        vec![Condition::Exists(a.clone()), Condition::At(a.clone(), Revision(9))],
        vec![Condition::Exists(a.clone()), Condition::At(key(None, "b"), Revision(0))],
    ];
    for conditions in failing {
        let index = conditions.len() as u32 - 1;
        assert_eq!(
            meta.write(conditions, vec![put(a.clone(), b"2", 11), put(key(None, "c"), b"", 1)]),
            MetaReply::ConditionFailed { index }
        );
        assert_eq!(meta.state, before);
        assert!(meta.changes.is_empty());
    }
    let index = meta.index + 1;
    assert_eq!(
        meta.write(vec![Condition::At(a.clone(), Revision(1))], vec![put(a.clone(), b"2", 11)]),
        MetaReply::Written { revision: Revision(index) }
    );
    let stored = common::get::<Values>(&meta.state, &a).unwrap().unwrap();
    assert_eq!((stored.revision, stored.value.as_slice()), (Revision(index), &b"2"[..]));
}

#[test]
fn a_write_may_be_conditional_on_the_voters() {
    let mut meta = Meta::default();
    let holds = |meta: &mut Meta, voters: &[u64]| {
        let condition = Condition::Voters(voters.iter().copied().map(NodeId).collect());
        match meta.write(vec![condition], vec![]) {
            MetaReply::Written { .. } => true,
            MetaReply::ConditionFailed { index: 0 } => false,
            other => panic!("{other:?}"),
        }
    };
    let members = |meta: &mut Meta, voters: &[&[u64]]| {
        let voters = voters.iter().map(|set| set.to_vec()).collect();
        let nodes = [1, 2, 3, 4].map(|id| (id, String::new())).to_vec();
        let stored = StoredMembershipRecord { log_id: None, membership: MembershipRecord { voters, nodes } };
        common::put::<MembershipSpace>(&mut meta.state, &(), &stored);
    };
    assert!(!holds(&mut meta, &[1]), "there are no voters yet");
    members(&mut meta, &[&[1, 2, 3]]);
    assert!(holds(&mut meta, &[1, 2, 3]));
    for others in [&[1, 2][..], &[1, 2, 3, 4], &[1, 2, 4], &[]] {
        assert!(!holds(&mut meta, others), "{others:?}");
    }
    // 4 replaces 1.
    members(&mut meta, &[&[1, 2, 3], &[2, 3, 4]]);
    assert!(holds(&mut meta, &[1, 2, 3, 4]));
    assert!(!holds(&mut meta, &[1, 2, 3]) && !holds(&mut meta, &[2, 3, 4]));
}

#[test]
fn lists_have_each_entity_once_newest_first_and_counts_follow() {
    let mut meta = Meta::default();
    meta.write(
        vec![],
        vec![
            put(key(None, "old"), b"", 1),
            put(key(Some("p"), "mid"), b"", 2),
            put(key(None, "new"), b"", 3),
            // The same name in another package is a different entity.
            put(key(Some("q"), "old"), b"", 4),
        ],
    );
    assert_eq!(meta.listed(None), ["ns/q/old", "ns/new", "ns/p/mid", "ns/old"]);
    assert_eq!(meta.listed(Some("p")), ["ns/p/mid"]);
    assert_eq!((meta.count(None), meta.count(Some("p")), meta.count(Some("q"))), (4, 1, 1));

    meta.write(vec![], vec![put(key(None, "old"), b"2", 9)]);
    assert_eq!(meta.listed(None), ["ns/old", "ns/q/old", "ns/new", "ns/p/mid"]);
    assert_eq!(meta.count(None), 4);

    meta.write(vec![], vec![MetaOp::Delete(key(None, "old")), MetaOp::Delete(key(None, "never there"))]);
    assert_eq!(meta.changes, [MetaChange::Deleted(key(None, "old"))]);
    assert_eq!(meta.listed(None), ["ns/q/old", "ns/new", "ns/p/mid"]);
    assert_eq!(meta.count(None), 3);

    meta.write(vec![], ["new"].map(|n| MetaOp::Delete(key(None, n))).to_vec());
    meta.write(vec![], vec![MetaOp::Delete(key(Some("p"), "mid")), MetaOp::Delete(key(Some("q"), "old"))]);
    assert!(meta.state.0.is_empty(), "nothing is left behind: {:?}", meta.state);
}

#[test]
fn deleting_package_contents_deletes_only_its_entities_and_their_code() {
    let mut meta = Meta::default();
    let code = |package, entity| MetaKey::Code(fqn(package, entity));
    let ops = vec![
        put(key(Some("p"), "a"), b"", 1),
        MetaOp::Put { key: code(Some("p"), "a"), value: b"code".to_vec(), list: None },
        put(key(Some("pp"), "a"), b"", 2),
        put(key(None, "p"), b"the package itself", 3),
    ];
    meta.write(vec![], ops);
    let package = fqn(None, "p");
    assert_eq!(
        meta.write(vec![Condition::PackageEmpty(package.clone())], vec![]),
        MetaReply::ConditionFailed { index: 0 }
    );
    meta.write(vec![], vec![MetaOp::DeletePackageContents(package.clone())]);
    assert_eq!(meta.changes, [MetaChange::Deleted(key(Some("p"), "a")), MetaChange::Deleted(code(Some("p"), "a"))]);
    assert_eq!(meta.listed(None), ["ns/p", "ns/pp/a"]);
    assert!(matches!(meta.write(vec![Condition::PackageEmpty(package)], vec![]), MetaReply::Written { .. }));
}

#[test]
fn deleting_an_action_or_its_package_deletes_only_its_own_history() {
    let mut meta = Meta::default();
    let names = [fqn(None, "a"), fqn(Some("p"), "a"), fqn(None, "ab"), fqn(Some("pp"), "a")];
    for name in &names {
        let (entity, [archived, code]) = (MetaKey::Entity(name.clone()), archive_keys(name, Revision(1)));
        let ops = vec![
            put(entity.clone(), b"old", 1),
            MetaOp::Copy { from: entity.clone(), to: archived.clone() },
            MetaOp::Copy { from: MetaKey::Code(name.clone()), to: code.clone() },
            put(entity, b"new", 2),
            History::default().put(&name.to_string()),
        ];
        meta.write(vec![], ops);
        for table in [
            Table::APP_ROLLOUTS,
            Table::APP_SCALES,
            Table::APP_SCHEDULES,
            Table::APP_SCHEDULE_SETS,
            Table::APP_INGRESS,
            Table::APP_INCARNATIONS,
        ] {
            meta.write(vec![], vec![put(MetaKey::Document(table, name.to_string()), b"state", 2)]);
        }
        assert_eq!(common::get::<Values>(&meta.state, &archived).unwrap().unwrap().value, b"old");
        assert_eq!(common::get::<Values>(&meta.state, &code).unwrap(), None, "there was nothing to copy");
    }
    assert_eq!(meta.listed(None).len(), names.len(), "copies are not listed");

    meta.write(vec![], vec![MetaOp::Delete(key(None, "a")), MetaOp::DeletePackageContents(fqn(None, "p"))]);
    let is_archived = |name: &FullyQualifiedName| {
        common::get::<Values>(&meta.state, &archive_keys(name, Revision(1))[0]).unwrap().is_some()
    };
    assert_eq!(names.each_ref().map(is_archived), [false, false, true, true]);
    meta.write(vec![], vec![MetaOp::Delete(key(None, "ab")), MetaOp::DeletePackageContents(fqn(None, "pp"))]);
    assert!(meta.state.0.is_empty(), "nothing is left behind: {:?}", meta.state);
}

#[test]
fn a_reinstated_version_is_stored_exactly_as_before() {
    let mut meta = Meta::default();
    let (name, entity) = (fqn(None, "a"), key(None, "a"));
    meta.write(vec![], vec![put(entity.clone(), b"old", 1)]);
    let before = meta.state.0.clone();
    let revision = common::get::<Values>(&meta.state, &entity).unwrap().unwrap().revision;
    let [archived, _] = archive_keys(&name, revision);
    let archive = MetaOp::Copy { from: entity.clone(), to: archived.clone() };
    meta.write(vec![], vec![archive, put(entity, b"new", 2), put(MetaKey::Code(name.clone()), b"code", 2)]);
    meta.write(vec![], vec![MetaOp::Reinstate { action: name, revision, updated_ms: 1 }, MetaOp::Delete(archived)]);
    assert_eq!(meta.state.0, before);
}

#[test]
fn incarnations_only_grow_and_opening_closes_the_older() {
    let mut meta = Meta::default();
    let session = |node, incarnation| SessionId { node: NodeId(node), incarnation };
    assert_eq!(meta.open(1), MetaReply::SessionOpened { session: session(1, 1), closed: None });
    assert_eq!(meta.open(2), MetaReply::SessionOpened { session: session(2, 1), closed: None });
    assert_eq!(meta.open(1), MetaReply::SessionOpened { session: session(1, 2), closed: Some(session(1, 1)) });
    assert_eq!(meta.changes, [MetaChange::SessionExpired(session(1, 1)), MetaChange::SessionOpened(session(1, 2))]);
    let expire = |session| MetaCommand::ExpireSession { session };
    assert_eq!(meta.run(None, &expire(session(1, 1))), MetaReply::SessionExpired(false));
    assert_eq!(meta.run(None, &expire(session(1, 2))), MetaReply::SessionExpired(true));
    assert_eq!(meta.run(None, &expire(session(1, 2))), MetaReply::SessionExpired(false));
    assert_eq!(meta.open(1), MetaReply::SessionOpened { session: session(1, 3), closed: None });
}

#[test]
fn a_repeated_proposal_gets_the_first_reply_and_does_nothing() {
    let mut meta = Meta::default();
    meta.open(1);
    let origin = |sequence| Some(Origin { session: SessionId { node: NodeId(1), incarnation: 1 }, sequence });
    let create = write(vec![Condition::Absent(key(None, "a"))], vec![put(key(None, "a"), b"1", 1)]);
    let first = meta.run(origin(1), &create);
    assert_eq!(first, MetaReply::Written { revision: Revision(2) });
    let before = meta.state.clone();
    assert_eq!(meta.run(origin(1), &create), first);
    assert_eq!(meta.state, before);
    assert!(meta.changes.is_empty());
    // A different sequence number is a different proposal.
    assert_eq!(meta.run(origin(2), &create), MetaReply::ConditionFailed { index: 0 });
    // A late proposal within the window is executed.
    let highest = REPLY_WINDOW + 100;
    assert!(matches!(meta.run(origin(highest), &write(vec![], vec![])), MetaReply::Written { .. }));
    assert!(matches!(meta.run(origin(101), &write(vec![], vec![])), MetaReply::Written { .. }));
    assert_eq!(meta.run(origin(100), &write(vec![], vec![])), MetaReply::SequenceForgotten);
}

#[test]
fn a_duplicate_reopening_never_closes_a_session() {
    let session = |incarnation| SessionId { node: NodeId(1), incarnation };
    let opened = |incarnation| MetaReply::SessionOpened { session: session(incarnation), closed: None };
    let reopen = MetaCommand::ReopenSession { expired: session(1), node_name: "n1".to_owned() };
    let mut meta = Meta::default();
    meta.open(1);
    meta.run(None, &MetaCommand::ExpireSession { session: session(1) });
    assert_eq!(meta.run(None, &reopen), opened(2));
    assert_eq!(meta.changes, [MetaChange::SessionOpened(session(2))]);

    let before = meta.state.clone();
    assert_eq!(meta.run(None, &reopen), opened(2));
    assert!(meta.changes.is_empty() && meta.state == before);

    // The successor can expire before the node learns of it.
    meta.run(None, &MetaCommand::ExpireSession { session: session(2) });
    assert_eq!(meta.run(None, &reopen), opened(3));
    // A later process keeps its session too.
    meta.open(1);
    assert_eq!(meta.run(None, &reopen), opened(4));
    assert!(meta.changes.is_empty());
}

#[test]
fn replies_are_bounded_and_deleted_with_their_session() {
    let mut meta = Meta::default();
    meta.open(1);
    let session = SessionId { node: NodeId(1), incarnation: 1 };
    let replies = |meta: &Meta| meta.state.0.keys().filter(|key| key[0] == Replies::NUMBER).count() as u64;
    for sequence in 0..3 * REPLY_WINDOW {
        meta.run(Some(Origin { session, sequence }), &write(vec![], vec![]));
        // Counting scans all keys, so it is done only periodically.
        assert!(sequence % 97 != 0 || replies(&meta) <= REPLY_WINDOW + 256);
    }
    assert!(replies(&meta) >= REPLY_WINDOW);
    // The session expires itself, and that reply is not stored either.
    let last = Some(Origin { session, sequence: 3 * REPLY_WINDOW });
    assert_eq!(meta.run(last, &MetaCommand::ExpireSession { session }), MetaReply::SessionExpired(true));
    assert_eq!(replies(&meta), 0);
    assert_eq!(meta.state.get(&HighestSequence::key(&session)).unwrap(), None);
    let late = meta.run(Some(Origin { session, sequence: 1 }), &write(vec![], vec![put(key(None, "a"), b"", 1)]));
    assert_eq!(late, MetaReply::SessionClosed);
    assert!(meta.listed(None).is_empty());
}

#[test]
fn a_forgotten_node_returns_with_a_higher_incarnation() {
    let session = |node, incarnation| SessionId { node: NodeId(node), incarnation };
    let forget = |incarnation| MetaCommand::ForgetSession { session: session(2, incarnation) };
    let mut meta = Meta::default();
    for node in [1, 2, 2] {
        meta.open(node);
    }
    assert_eq!(meta.run(None, &forget(2)), MetaReply::SessionExpired(false), "it is open");
    meta.run(None, &MetaCommand::ExpireSession { session: session(2, 2) });
    assert_eq!(meta.run(None, &forget(1)), MetaReply::SessionExpired(false), "it is not the newest");
    assert_eq!(meta.run(None, &forget(2)), MetaReply::SessionExpired(true));
    assert_eq!(crate::apply::entries::<crate::key_spaces::Sessions>(&meta.state).unwrap().len(), 1);

    assert_eq!(meta.open(1), MetaReply::SessionOpened { session: session(1, 2), closed: Some(session(1, 1)) });
    assert_eq!(meta.open(2), MetaReply::SessionOpened { session: session(2, 3), closed: None });
    assert_eq!(meta.run(None, &forget(2)), MetaReply::SessionExpired(false), "a delayed duplicate");
}

mod indexes {
    use protocol::{
        app, codec,
        entity::{Action, ActionLimits, Entity, Exec, Parameter, Parameters, SemVer},
        level::FeatureLevel,
    };

    use super::*;
    use crate::{key_spaces::AppList, query::audit};

    fn action(entity: &str, is_app: bool, updated_ms: u64) -> MetaOp {
        let FullyQualifiedName { path, name } = fqn(None, entity);
        let action = Action {
            path,
            name,
            version: SemVer::FIRST,
            publish: false,
            exec: Exec::Sequence { components: Vec::new() },
            parameters: Parameters::default(),
            annotations: Parameters(Vec::from_iter(is_app.then(|| Parameter::new(app::ANNOTATION, true)))),
            limits: ActionLimits::default(),
            updated_ms,
        };
        put(key(None, entity), &codec::encode(&Entity::Action(action)), updated_ms)
    }

    fn entry(key: &str) -> MetaKey {
        MetaKey::Document(Table::AUDIT, key.to_owned())
    }

    /// The same writes, with level 7 from the one at `raised_at`.
    fn history(raised_at: usize) -> Meta {
        let audit = |key: &str| MetaOp::Put { key: entry(key), value: vec![1], list: None };
        let mut writes = vec![
            vec![action("shop", true, 1), audit("ns/3")],
            vec![action("function", false, 2), audit("ns2/1")],
            vec![action("gone", true, 3), audit("/9")],
            vec![action("blog", true, 4), audit("ns/2")],
            vec![action("shop", true, 5), audit("ns/1")],
            vec![MetaOp::Delete(key(None, "gone")), MetaOp::Delete(entry("ns/2"))],
        ];
        if let Some(ops) = writes.get_mut(raised_at) {
            let key = MetaKey::Setting(FeatureLevel::SETTING.to_owned());
            ops.insert(0, MetaOp::Put { key, value: codec::encode(&FeatureLevel::V7), list: None });
        }
        let mut meta = Meta::default();
        writes.into_iter().for_each(|ops| _ = meta.write(Vec::new(), ops));
        meta
    }

    #[test]
    fn apps_and_audit_entries_are_listed_alike_whenever_the_level_is_raised() {
        for raised_at in 0..=6 {
            let meta = history(raised_at);
            let page = |trail: &str, before: Option<u64>, limit: usize| {
                let page = audit::page(&meta.state, trail, before.map(Revision), limit).unwrap();
                page.into_iter().map(|(key, _)| key).collect::<Vec<_>>().join(" ")
            };
            assert_eq!([page("", None, 9), page("", Some(5), 2)], ["ns/1 /9 ns2/1 ns/3", "/9 ns2/1"]);
            assert_eq!([page("ns/", None, 9), page("ns/", Some(1), 9), page("/", None, 9)], ["ns/1 ns/3", "", "/9"]);
            let apps = common::entries::<AppList>(&meta.state).unwrap();
            let apps: Vec<String> = apps.into_iter().map(|(place, ())| place.name.to_string()).collect();
            assert_eq!(apps, if raised_at < 6 { &["shop", "blog"][..] } else { &[] });
        }
    }
}
