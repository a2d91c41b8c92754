//! What is wrong with the cluster and what to do about it, for `whisp status`, `whisp doctor`, the dashboard and metrics.

mod disagreements;
mod disk_shares;
mod health;
mod lost_shards;
mod resources;
pub(crate) mod startup;
mod view;

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::gauge::ConstGauge,
};
use protocol::NodeId;
use whisp_admin_api::{DISK_FULL, FaultTolerance, Problem, Severity};
use whisp_cluster::{
    blobs::SharedBlobs,
    membership::{
        reachability::{Reachable, VoterLayout},
        tolerance,
    },
    peer_clocks::ClockMonitor,
    raft::Groups,
};
use whisp_containers::Pools;
use whisp_invoke::Invoker;

use self::view::View;
pub(crate) use self::view::node_name;
use super::NodesError;
use crate::{backup, metrics::list, shared_settings::SharedSettings};

const NO_QUORUM: &str = "no_quorum";
const NO_LEADER: &str = "no_leader";
const NODE_DOWN: &str = "node_down";
const NODE_STALLED: &str = "node_stalled";
const NODE_BEHIND: &str = "node_behind";
const LINK_DOWN: &str = "link_down";
const CANNOT_CREATE_CONTAINERS: &str = "cannot_create_containers";
const PACKET_LOSS: &str = "packet_loss";
const BACKUP: &str = "backup";
const MISSING_CODE: &str = "missing_code";
const MISSING_TOOLCHAIN: &str = "missing_toolchain";
const GROUP_STOPPED: &str = "group_stopped";
const FOREIGN_CLUSTER: &str = "foreign_cluster";
const REMOVAL_PENDING: &str = "removal_pending";
const MEMORY_SHORT: &str = "memory_short";
const STATE_LIMITED: &str = "state_limited";
const RECORDS_OVER_SHARE: &str = "records_over_share";
const SCRATCH_IN_MEMORY: &str = "scratch_in_memory";
const LIMITS_UNENFORCED: &str = "limits_unenforced";
const LOOP_PANICKED: &str = "loop_panicked";
const CLOCK_OFFSET: &str = "clock_offset";
const SETTINGS_DIFFER: &str = "settings_differ";
const UNPLACEABLE: &str = "unplaceable";
const ZONES: &str = "zones";
/// The kinds of a node that serves, and so has metrics.
const KINDS: [&str; 27] = [
    NO_QUORUM,
    NO_LEADER,
    NODE_DOWN,
    NODE_STALLED,
    NODE_BEHIND,
    LINK_DOWN,
    CANNOT_CREATE_CONTAINERS,
    DISK_FULL,
    PACKET_LOSS,
    BACKUP,
    MISSING_CODE,
    MISSING_TOOLCHAIN,
    GROUP_STOPPED,
    FOREIGN_CLUSTER,
    REMOVAL_PENDING,
    MEMORY_SHORT,
    STATE_LIMITED,
    RECORDS_OVER_SHARE,
    SCRATCH_IN_MEMORY,
    LIMITS_UNENFORCED,
    LOOP_PANICKED,
    CLOCK_OFFSET,
    SETTINGS_DIFFER,
    UNPLACEABLE,
    ZONES,
    whisp_admin_api::LOG_DROPPED,
    whisp_admin_api::DISK_SLOW,
];

/// Where the problems come from.
#[derive(Clone)]
pub(crate) struct Diagnosis {
    pub settings: SharedSettings,
    pub clocks: ClockMonitor,
    pub groups: Groups,
    pub invoker: Invoker,
    pub pools: Pools,
    pub blobs: SharedBlobs,
}

impl Diagnosis {
    /// Errors come first. Asks the reachable nodes, but needs no quorum.
    pub async fn examine(&self) -> Result<(Vec<Problem>, FaultTolerance), NodesError> {
        let reachable = self.groups.reachable();
        let (layout, ()) = tokio::join!(self.groups.surveyed_layout(&reachable), self.blobs.refresh_missing());
        let layout = layout?;
        let quorums = layout.quorums(&reachable);
        let lost_shards = lost_shards::find(&self.groups, &quorums).await?;
        let mut problems = self.derive(&reachable, &layout)?;
        if let Some(problem) = problems.iter_mut().find(|problem| problem.kind == NO_QUORUM) {
            problem.message += &lost_shards::describe(&lost_shards);
        }
        Ok((problems, FaultTolerance { lost_shards, ..tolerance::assess(&layout, &reachable, &self.groups.roster()) }))
    }

    /// The problems of [`Self::examine`], without asking or waiting.
    pub fn local_problems(&self) -> Result<Vec<Problem>, NodesError> {
        let reachable = self.groups.reachable();
        self.derive(&reachable, &self.groups.local_layout()?)
    }

    fn derive(&self, reachable: &Reachable, layout: &VoterLayout) -> Result<Vec<Problem>, NodesError> {
        let conditions = |node: NodeId| match node == self.groups.node() {
            true => self.invoker.conditions(),
            false => self.invoker.members().conditions(node),
        };
        let mut view = View::new(&self.groups, reachable, layout, conditions)?;
        view.creation_error = self.pools.creation_error();
        view.causes = resources::Causes::of(self);
        let mut problems = view.problems();
        problems.extend(disagreements::find(self)?);
        problems.extend(disk_shares::find(self)?);
        problems.extend(stopped_group(&self.groups));
        problems.extend(foreign_cluster(&self.groups));
        let code = self.blobs.missing().map(|missing| super::code::describe(&missing));
        problems.extend(code.map(|(severity, message, fix)| Problem::new(MISSING_CODE, severity, message, fix)));
        let toolchains = self.blobs.missing_toolchains().map(|missing| super::code::describe_toolchains(&missing));
        problems
            .extend(toolchains.map(|(message, fix)| Problem::new(MISSING_TOOLCHAIN, Severity::Warning, message, fix)));
        let backup = backup::problem(&self.groups, &self.settings.started());
        problems.extend(backup.map(|it| Problem::new(BACKUP, Severity::Warning, it.summary, it.next_step)));
        problems.sort_by_key(|problem| problem.severity);
        Ok(problems)
    }
}

fn stopped_group(groups: &Groups) -> Option<Problem> {
    let message = format!("a Raft group has stopped on this node: {}", groups.failure()?);
    let fix = "the node exits when its activations have ended; see its log for the cause, and restart it";
    Some(Problem::new(GROUP_STOPPED, Severity::Error, message, fix))
}

pub(crate) fn foreign_cluster(groups: &Groups) -> Option<Problem> {
    let caller = groups.peers().foreign_caller()?;
    let who = match &caller.cluster_id {
        Some(cluster) => format!("a member of cluster {cluster} at {}", caller.address),
        None => format!("a node with another token at {}", caller.address),
    };
    if groups.displaced_cluster().is_some() {
        let message =
            format!("this node is not ready: it has founded an empty cluster, but {who} expects a member here");
        let fix = "if this node has lost its disk, stop it, move its data directory aside, start it with the command \
                   that `whisp token --join-command` prints on a member, and remove its old ID with `whisp node \
                   remove`; if the new cluster is intended, stop the caller and restart this node";
        return Some(Problem::new(FOREIGN_CLUSTER, Severity::Error, message, fix));
    }
    let fix = "correct the caller's token, or stop it if it belongs to an earlier cluster";
    let message = format!("{who} keeps calling this node and is refused");
    caller.still_calls.then(|| Problem::new(FOREIGN_CLUSTER, Severity::Warning, message, fix))
}

impl fmt::Debug for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Diagnosis")
    }
}

impl Collector for Diagnosis {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let problems = match self.local_problems() {
            Ok(problems) => problems,
            // Zeroes would claim that nothing is wrong.
            Err(error) => {
                tracing::error!(%error, "failed to collect the metric of problems");
                return Ok(());
            }
        };
        let mut samples = list::PROBLEMS.encode(&mut encoder)?;
        KINDS.into_iter().try_for_each(|kind| {
            let count = problems.iter().filter(|problem| problem.kind == kind && !problem.is_relayed).count();
            ConstGauge::new(count as i64).encode(samples.encode_family(&[("kind", kind)])?)
        })
    }
}
