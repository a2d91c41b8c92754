//! Gives a shard's command its time, by which `apply` deletes what has expired and sets new expiry times.

use std::sync::Arc;

use protocol::{
    command::{Command, CommandBody, ShardOp},
    kv::Effect,
    level::FeatureLevel,
};
use whisp_base::clock;

use crate::raft::Groups;

/// The caller must have checked that the clock does not [await its comparison](clock::awaits_comparison).
pub(in crate::raft) fn shard_command(groups: &Groups, mut ops: Vec<ShardOp>) -> Command {
    let (now_ms, spread_ms) = clock::unix_ms_with_spread();
    if spread_ms > 0 {
        if groups.has_level(FeatureLevel::V6) {
            return Command { now_ms, body: CommandBody::DisputedShard { spread_ms, ops } };
        }
        ops.iter_mut().for_each(|op| extend_lifetimes(op, spread_ms));
    }
    Command { now_ms, body: CommandBody::Shard(ops) }
}

/// Below level 6, a command has only one time, so only the lifetimes that `op` itself carries can follow the latest clock.
fn extend_lifetimes(op: &mut ShardOp, spread_ms: u64) {
    let extend = |ttl_ms: &mut u64| *ttl_ms = ttl_ms.saturating_add(spread_ms);
    match op {
        ShardOp::Keyed(keyed) => extend(&mut Arc::make_mut(keyed).claim.ttl_ms),
        ShardOp::Kv(write) => {
            for change in &mut Arc::make_mut(write).changes {
                if let Effect::Put { ttl_ms, .. } | Effect::Increment { ttl_ms, .. } = &mut change.effect {
                    ttl_ms.iter_mut().for_each(extend);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use protocol::{
        EntityName, NodeId, SessionId,
        command::Origin,
        kv::{Change, Write},
    };

    use super::*;

    fn write(ttl_ms: Option<u64>) -> ShardOp {
        let effects = [Effect::Put { value: "v".into(), ttl_ms }, Effect::Increment { by: 1, ttl_ms }];
        let changes = effects.map(|effect| Change::unconditional("k".to_owned(), effect)).into();
        let origin = Origin { session: SessionId { node: NodeId(1), incarnation: 1 }, sequence: 1 };
        let namespace = EntityName::new("n").unwrap();
        ShardOp::Kv(Arc::new(Write { namespace, origin, request: None, max_bytes: 0, depth: 0, changes }))
    }

    #[test]
    fn only_keys_that_expire_get_a_longer_life() {
        let mut ops = [Some(1), None].map(write);
        ops.iter_mut().for_each(|op| extend_lifetimes(op, 10));
        assert_eq!(ops, [Some(11), None].map(write));
    }
}
