//! Gives a shard's command its time, by which `apply` deletes what has expired and sets new expiry times.

use protocol::command::{Command, CommandBody, ShardOp};
use whisp_base::clock;

/// The caller must have checked that the clock does not [await its comparison](clock::awaits_comparison).
pub(in crate::raft) fn shard_command(ops: Vec<ShardOp>) -> Command {
    let (now_ms, spread_ms) = clock::unix_ms_with_spread();
    let body = if spread_ms > 0 { CommandBody::DisputedShard { spread_ms, ops } } else { CommandBody::Shard(ops) };
    Command { now_ms, body }
}
