use std::convert::Infallible;

use protocol::{
    FullyQualifiedName, Revision, codec,
    command::{Condition, MetaKey, MetaOp, MetaTxn},
    document::Document,
    entity::Entity,
};
use whisp_cluster::{documents::Versioned, raft::MAX_COMMAND};

use super::plan::{Deleted, Edition, Installed, KEY, plan};
use crate::{
    definition::{Action, Package, Run},
    entities, packages,
};

const fn action(name: &'static str, description: &'static str) -> Action {
    Action { name, description, parameters: &[], sample_input: "{}", sample_output: "{}", run: Run::Echo }
}

const fn package(actions: &'static [Action]) -> Package {
    Package { name: "p", description: "", parameters: &[], actions }
}

static OLD: Package = package(&[action("same", "1"), action("revised", "1"), action("retired", "1")]);
static NEW: Package = package(&[action("same", "1"), action("revised", "2"), action("added", "2")]);

fn old() -> Edition {
    Edition::new([1, 9, 0], &[&OLD])
}

fn new() -> Edition {
    Edition::new([1, 10, 0], &[&NEW])
}

fn key(path: &str) -> MetaKey {
    MetaKey::Entity(FullyQualifiedName::parse(&format!("whisk.system/{path}")).unwrap())
}

#[derive(Default)]
struct Store {
    values: Vec<(MetaKey, Revision, Vec<u8>)>,
    writes: u64,
}

impl Store {
    fn get(&self, key: &MetaKey) -> Option<(Revision, Vec<u8>)> {
        self.values.iter().find(|entry| entry.0 == *key).map(|entry| (entry.1, entry.2.clone()))
    }

    fn plan(&self, edition: &Edition, deleted: Deleted) -> Option<MetaTxn> {
        let installed = self.get(&Installed::meta_key(KEY));
        let installed =
            installed.map(|(revision, bytes)| Versioned { revision, value: codec::decode(&bytes).unwrap() });
        let planned = plan(edition, installed, deleted, self.writes, |key| Ok::<_, Infallible>(self.get(key)));
        planned.unwrap().map(|plan| plan.txn)
    }

    fn holds(&self, txn: &MetaTxn) -> bool {
        txn.conditions.iter().all(|condition| match condition {
            Condition::Absent(key) => self.get(key).is_none(),
            Condition::At(key, revision) => self.get(key).is_some_and(|stored| stored.0 == *revision),
            other => panic!("{other:?}"),
        })
    }

    fn write(&mut self, ops: Vec<MetaOp>) {
        self.writes += 1;
        for op in ops {
            let (key, value) = match op {
                MetaOp::Put { key, value, .. } => (key, Some(value)),
                MetaOp::Delete(key) => (key, None),
                other => panic!("{other:?}"),
            };
            self.values.retain(|entry| entry.0 != key);
            self.values.extend(value.map(|value| (key, Revision(self.writes), value)));
        }
    }

    /// Whether anything was written.
    fn install(&mut self, edition: &Edition, deleted: Deleted) -> bool {
        let Some(txn) = self.plan(edition, deleted) else { return false };
        assert!(self.holds(&txn));
        self.write(txn.ops);
        assert!(self.plan(edition, deleted).is_none(), "an installation is idempotent");
        true
    }

    /// Stores an operator's entity, with the description `own`.
    fn put(&mut self, path: &'static str) {
        let entity = match path.split_once('/') {
            Some((_, name)) => Entity::Action(entities::action(&OLD, &action(name, "own"))),
            None => Entity::Package(entities::package(&Package { description: "own", ..package(&[]) })),
        };
        self.write(vec![MetaOp::Put { key: key(path), value: codec::encode(&entity), list: None }]);
    }

    fn delete(&mut self, path: &str) {
        self.write(vec![MetaOp::Delete(key(path))]);
    }

    /// `name:description:version` of each action.
    fn actions(&self) -> String {
        let show = |name: &str| match codec::decode::<Entity>(&self.get(&key(&format!("p/{name}")))?.1).unwrap() {
            Entity::Action(action) => {
                let description: String = action.annotations.get("description").unwrap().read().unwrap();
                Some(format!("{name}:{description}:{}", action.version))
            }
            other => panic!("{other:?}"),
        };
        ["same", "revised", "retired", "added"].into_iter().filter_map(show).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn a_newer_release_updates_and_an_older_one_does_not_revert() {
    let mut store = Store::default();
    assert!(store.install(&old(), Deleted::Keep));
    assert_eq!(store.actions(), "same:1:0.0.1 revised:1:0.0.1 retired:1:0.0.1");
    let same = store.get(&key("p/same"));
    assert!(store.install(&new(), Deleted::Keep));
    assert_eq!(store.actions(), "same:1:0.0.1 revised:2:0.0.2 added:2:0.0.1");
    assert_eq!(store.get(&key("p/same")), same);
    assert!(!store.install(&old(), Deleted::Keep) && !store.install(&old(), Deleted::Restore));
}

#[test]
fn builds_of_one_release_do_not_take_turns() {
    let (first, second) = (old(), Edition::new([1, 9, 0], &[&NEW]));
    let mut store = Store::default();
    assert!(store.install(&first, Deleted::Keep) && store.install(&second, Deleted::Keep));
    assert!(!store.install(&first, Deleted::Keep) && !store.install(&first, Deleted::Restore));
    assert!(!store.install(&second, Deleted::Keep));
}

#[test]
fn changes_and_deletions_survive_an_update() {
    let mut store = Store::default();
    store.install(&old(), Deleted::Keep);
    for path in ["p", "p/revised", "p/retired"] {
        store.put(path);
    }
    store.delete("p/same");
    let changed_package = store.get(&key("p"));
    store.install(&new(), Deleted::Keep);
    assert_eq!(store.actions(), "revised:own:0.0.1 retired:own:0.0.1 added:2:0.0.1");
    store.install(&new(), Deleted::Restore);
    assert_eq!(store.actions(), "same:1:0.0.1 revised:own:0.0.1 retired:own:0.0.1 added:2:0.0.1");
    assert_eq!(store.get(&key("p")), changed_package);
}

#[test]
fn nothing_is_installed_into_a_deleted_package_or_one_of_the_operator() {
    let mut store = Store::default();
    store.put("p");
    store.install(&old(), Deleted::Keep);
    assert!(!store.install(&old(), Deleted::Restore));
    store.delete("p");
    store.install(&new(), Deleted::Keep);
    assert_eq!((store.actions().as_str(), store.get(&key("p"))), ("", None));
    store.install(&new(), Deleted::Restore);
    assert_eq!(store.actions(), "same:1:0.0.1 revised:2:0.0.1 added:2:0.0.1");
}

#[test]
fn a_concurrent_write_invalidates_the_plan() {
    for path in ["p", "p/revised", "p/retired", "p/added"] {
        let mut store = Store::default();
        store.install(&old(), Deleted::Keep);
        let txn = store.plan(&new(), Deleted::Keep).unwrap();
        store.put(path);
        assert!(!store.holds(&txn), "{path}");
    }
}

#[test]
fn the_catalog_fits_into_one_log_entry() {
    let txn = Store::default().plan(&Edition::new(super::release(), &packages::ALL), Deleted::Keep).unwrap();
    let length = codec::encode(&txn).len();
    assert!(length < MAX_COMMAND / 4, "{length}");
}

#[test]
fn the_stored_bytes_are_frozen() {
    let entities = [("a".to_owned(), Some([8; 32])), ("b".to_owned(), None)].into();
    let installed = Installed { release: [1, 2, 3], digests: vec![[7; 32]], entities };
    let [one, two] = [1_u64, 2].map(u64::to_le_bytes);
    let release: &[u8] = &[1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0];
    let bytes = [&[1][..], release, &one, &[7; 32], &two, &one, b"a\x01", &[8; 32], &one, b"b\0"].concat();
    assert_eq!(codec::encode(&installed), bytes);
    assert_eq!(codec::decode::<Installed>(&bytes).unwrap(), installed);
}
