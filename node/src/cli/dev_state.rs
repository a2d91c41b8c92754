//! Reads the state that the node of `whisp dev` has left in its data directory.

use std::{io, path::Path};

use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::{
    ShardId,
    kv::{Answer, Entry, MAX_VALUE_BYTES, Read},
};
use raft_store::{GroupId, Options, Store};
use whisp_base::clock;
use whisp_project::SavedKey;

/// That node has one shard.
const SHARD: ShardId = ShardId(0);

/// A [`whisp_project::ReadState`].
pub(super) fn read(
    data_dir: &Path,
    namespace: &str,
    visit: &mut dyn FnMut(SavedKey) -> io::Result<()>,
) -> io::Result<()> {
    let namespace = protocol::EntityName::new(namespace).map_err(|_| io::Error::other("invalid namespace"))?;
    let directory = data_dir.join("store");
    // Opening would create an empty store, which would then replace the saved keys.
    if !directory.join("CURRENT").is_file() {
        return Err(io::Error::other("the node's data is gone"));
    }
    let store = Store::open(&directory, Options::default()).map_err(io::Error::other)?;
    // A killed node has acknowledged writes that are only in its log. It is the sole voter.
    store.replay_log(GroupId::Shard(SHARD))?;

    let (reader, now_ms) = (store.shard(SHARD), clock::unix_ms());
    let unexpected = || io::Error::other("unexpected reply to a state request");
    let mut after = None;
    loop {
        let list = Read::List { pattern: "*".to_owned(), after };
        let Answer::Page(page) = reader.kv(&namespace, list, now_ms)? else { return Err(unexpected()) };
        for key in page.keys {
            let get = Read::Get { key: key.clone(), max_bytes: MAX_VALUE_BYTES as u32 };
            let Answer::Entry(Some(Entry { expires_ms, value: Some(value), .. })) =
                reader.kv(&namespace, get, now_ms)?
            else {
                return Err(unexpected());
            };
            visit(SavedKey { key, expires: expires_ms, value_base64: STANDARD.encode(value) })?;
        }
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}
