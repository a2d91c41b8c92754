//! The state of the `meta` group: values, entity lists and counts, and sessions.

use protocol::{
    Revision, SessionId,
    command::{ListEntry, MetaKey, MetaReply},
    document::Table,
    entity::Collection,
    ids::NodeId,
    names::{EntityName, EntityPath, FullyQualifiedName},
};
use serde::{Deserialize, Serialize};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

/// A value of `meta`, with the revision and list entry that are needed to replace it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredValue {
    /// Index of the entry that wrote it.
    pub revision: Revision,
    pub list: Option<ListEntry>,
    #[serde(with = "protocol::codec::bytes")]
    pub value: Vec<u8>,
}

/// The newest session of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    pub incarnation: u64,
    pub node_name: String,
    pub open: bool,
}

/// An entity's position in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListKey {
    pub namespace: EntityName,
    pub collection: Collection,
    pub updated_ms: u64,
    pub package: Option<EntityName>,
    pub name: EntityName,
}

/// The scope of an entity count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CountKey {
    pub namespace: EntityName,
    pub collection: Collection,
    /// `None` counts the whole namespace, including entities in packages.
    pub package: Option<EntityName>,
}

const ENTITY: u8 = 1;
const CODE: u8 = 2;
const SUBJECT: u8 = 3;
const AUTH_KEY: u8 = 4;
const LIMITS: u8 = 5;
const SETTING: u8 = 6;
const ENFORCED_RATES: u8 = 7;
const DOCUMENT: u8 = 8;

key_space!(
/// Values by [`MetaKey`].
Values = 0x10: MetaKey => StoredValue,
|key, out| match key {
    MetaKey::Entity(name) => out.u8(ENTITY).fqn(name),
    MetaKey::Code(name) => out.u8(CODE).fqn(name),
    MetaKey::Subject(text) => out.u8(SUBJECT).rest(text),
    MetaKey::AuthKey(text) => out.u8(AUTH_KEY).rest(text),
    MetaKey::Limits(name) => out.u8(LIMITS).rest(name.as_str()),
    MetaKey::Setting(text) => out.u8(SETTING).rest(text),
    MetaKey::EnforcedRates(name) => out.u8(ENFORCED_RATES).rest(name.as_str()),
    MetaKey::Document(table, text) => out.u8(DOCUMENT).u8(table.0).rest(text),
},
|from| Some(match from.u8()? {
    ENTITY => MetaKey::Entity(from.fqn()?),
    CODE => MetaKey::Code(from.fqn()?),
    SUBJECT => MetaKey::Subject(from.rest()?.to_owned()),
    AUTH_KEY => MetaKey::AuthKey(from.rest()?.to_owned()),
    LIMITS => MetaKey::Limits(EntityName::new(from.rest()?).ok()?),
    SETTING => MetaKey::Setting(from.rest()?.to_owned()),
    ENFORCED_RATES => MetaKey::EnforcedRates(EntityName::new(from.rest()?).ok()?),
    DOCUMENT => MetaKey::Document(Table(from.u8()?), from.rest()?.to_owned()),
    _ => return None,
}));

key_space!(
/// All entities of a namespace's collection: (namespace, collection, ~updated, package, name).
List = 0x11: ListKey => (),
|key, out| out
    .text(key.namespace.as_str()).u8(collection_number(key.collection)).newest_first(key.updated_ms)
    .package(key.package.as_ref()).rest(key.name.as_str()),
|from| Some(ListKey {
    namespace: from.name()?,
    collection: collection_of(from.u8()?)?,
    updated_ms: from.newest_first()?,
    package: from.package()?,
    name: EntityName::new(from.rest()?).ok()?,
}));

key_space!(
/// Entities of one package: (namespace, collection, package, ~updated, name).
PackageList = 0x12: ListKey => (),
|key, out| out
    .text(key.namespace.as_str()).u8(collection_number(key.collection)).package(key.package.as_ref())
    .newest_first(key.updated_ms).rest(key.name.as_str()),
|from| Some(ListKey {
    namespace: from.name()?,
    collection: collection_of(from.u8()?)?,
    package: from.package()?,
    updated_ms: from.newest_first()?,
    name: EntityName::new(from.rest()?).ok()?,
}));

key_space!(
/// The number of listed entities.
Counts = 0x13: CountKey => u64,
|key, out| {
    out.text(key.namespace.as_str()).u8(collection_number(key.collection));
    if let Some(package) = &key.package {
        out.rest(package.as_str());
    }
},
|from| Some(CountKey {
    namespace: from.name()?,
    collection: collection_of(from.u8()?)?,
    package: match from.rest()? {
        "" => None,
        package => Some(EntityName::new(package).ok()?),
    },
}));

key_space!(
    /// The newest session of each node, unless it is [forgotten](super::Forgotten).
    Sessions = 0x14: NodeId => SessionRecord,
    |key, out| { out.u64(key.0); }, |from| from.u64().map(NodeId));

key_space!(
    /// The original replies to the proposals of open sessions, for deduplication.
    Replies = 0x15: (SessionId, u64) => MetaReply,
    |key, out| { out.session(key.0).u64(key.1); }, |from| Some((from.session()?, from.u64()?)));

key_space!(
    /// The highest sequence number of each open session.
    HighestSequence = 0x16: SessionId => u64,
    |key, out| { out.session(*key); }, |from| from.session());

key_space!(
/// The entries of [`List`] that are apps. From level 7.
AppList = 0x17: ListKey => (), |key, out| List::write(key, out), |from| List::read(from));

key_space!(
    /// The key of each audit entry by its trail and revision, the newest first. Each entry is also in the trail `""`.
    /// From level 7.
    AuditOrder = 0x18: (String, Revision) => String,
    |key, out| { out.text(&key.0).newest_first(key.1.0); },
    |from| Some((from.text()?.to_owned(), Revision(from.newest_first()?))));

/// Prefix of the keys of `space` that begin with `text`.
pub fn text_prefix(space: u8, text: &str) -> Vec<u8> {
    let mut out = KeyWriter::new(space);
    out.text(text);
    out.finish()
}

/// Prefix of the entities in `package`.
pub fn package_contents_prefix(package: &FullyQualifiedName) -> Vec<u8> {
    contents_prefix(ENTITY, package)
}

/// Prefix of the code of the actions in `package`.
pub fn package_code_prefix(package: &FullyQualifiedName) -> Vec<u8> {
    contents_prefix(CODE, package)
}

fn contents_prefix(kind: u8, package: &FullyQualifiedName) -> Vec<u8> {
    let mut out = KeyWriter::new(Values::NUMBER);
    out.u8(kind).text(package.path.namespace.as_str()).package(Some(&package.name));
    out.finish()
}

/// Prefix of all entities.
pub fn entities_prefix() -> Vec<u8> {
    vec![Values::NUMBER, ENTITY]
}

/// Prefix of all subjects.
pub fn subjects_prefix() -> Vec<u8> {
    vec![Values::NUMBER, SUBJECT]
}

/// Prefix of all credentials.
pub fn auth_keys_prefix() -> Vec<u8> {
    vec![Values::NUMBER, AUTH_KEY]
}

/// Prefix of a namespace's list, or of one package's.
pub fn list_prefix(namespace: &EntityName, collection: Collection, package: Option<&EntityName>) -> Vec<u8> {
    let mut out = KeyWriter::new(if package.is_some() { PackageList::NUMBER } else { List::NUMBER });
    out.text(namespace.as_str()).u8(collection_number(collection));
    if package.is_some() {
        out.package(package);
    }
    out.finish()
}

/// The name of the entity that a list entry refers to.
impl From<ListKey> for FullyQualifiedName {
    fn from(key: ListKey) -> Self {
        Self::new(EntityPath { namespace: key.namespace, package: key.package }, key.name)
    }
}

/// The stored number of a collection, which is independent of the enum's order.
const fn collection_number(collection: Collection) -> u8 {
    match collection {
        Collection::Actions => 1,
        Collection::Triggers => 2,
        Collection::Rules => 3,
        Collection::Packages => 4,
    }
}

const fn collection_of(number: u8) -> Option<Collection> {
    Some(match number {
        1 => Collection::Actions,
        2 => Collection::Triggers,
        3 => Collection::Rules,
        4 => Collection::Packages,
        _ => return None,
    })
}
