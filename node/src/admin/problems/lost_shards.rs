//! The namespaces of shards without a quorum.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use protocol::{ShardId, codec, command::AuthKeyEntry};
use raft_store::{GroupId, StoreError};
use whisp_admin_api::{LostShard, enumerate};
use whisp_base::background;
use whisp_cluster::{membership::reachability::Quorum, raft::Groups};

/// For each shard in a message. The JSON has all.
const MAX_NAMED: usize = 10;

pub(super) async fn find(groups: &Groups, quorums: &[Quorum]) -> Result<Vec<LostShard>, StoreError> {
    let is_lost = |shard: &ShardId| quorums.iter().any(|it| it.group == GroupId::Shard(*shard) && it.is_lost());
    let mut lost: BTreeMap<u16, BTreeSet<String>> =
        groups.shards().filter(is_lost).map(|shard| (shard.0, BTreeSet::new())).collect();
    if lost.is_empty() {
        return Ok(Vec::new());
    }
    let groups = groups.clone();
    background::blocking(move || {
        groups.store().meta().visit_auth_keys(&mut |_, stored| {
            // A corrupt entry is reported when it is used.
            if let Ok(AuthKeyEntry { namespace, .. }) = codec::decode(&stored.value)
                && let Some(namespaces) = lost.get_mut(&groups.shard_of(&namespace).0)
            {
                namespaces.insert(namespace.to_string());
            }
            ControlFlow::Continue(())
        })?;
        Ok(lost.into_iter().map(|(shard, names)| LostShard { shard, namespaces: Vec::from_iter(names) }).collect())
    })
    .await
}

/// Continues the message about the lost quorum.
pub(super) fn describe(lost: &[LostShard]) -> String {
    let clauses = lost.iter().filter(|it| !it.namespaces.is_empty()).map(|LostShard { shard, namespaces }| {
        let more = (namespaces.len() > MAX_NAMED).then(|| format!("{} more", namespaces.len() - MAX_NAMED));
        format!("; shard {shard} holds {}", enumerate(namespaces.iter().take(MAX_NAMED).cloned().chain(more)))
    });
    clauses.collect()
}
