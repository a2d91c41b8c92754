//! The problems of a node that still serves, but lacks memory, disk space, limits for its containers, the right time or a
//! place for its work, or has had a panic or dropped lines of its log.

use whisp_admin_api::{Audience, LOG_DROPPED, Problem, Severity};
use whisp_base::background;
use whisp_cluster::peer_clocks::ClockVerdict;
use whisp_containers::disk_space::DiskLevels;
use whisp_invoke::NodeDemand;
use whisp_logging::stderr;
use whisp_transport::liveness::Conditions;

use super::{
    CLOCK_OFFSET, Diagnosis, LIMITS_UNENFORCED, LOOP_PANICKED, MEMORY_SHORT, SCRATCH_IN_MEMORY, STATE_LIMITED,
    UNPLACEABLE, disagreements::span,
};

/// The details that a node knows only about itself.
#[derive(Default)]
pub(super) struct Causes {
    memory: Option<String>,
    state: Option<String>,
    scratch: Option<String>,
    limits: Option<String>,
    panics: Option<String>,
    clock: Option<String>,
    placement: Option<String>,
    log: Option<String>,
}

impl Causes {
    pub fn of(node: &Diagnosis) -> Self {
        let space = node.groups.store().space();
        let (free, needed) = (space.last_free_bytes(), DiskLevels::new(space.min_free_bytes()).state);
        let shortage = node.invoker.memory_shortage();
        Self {
            memory: shortage.map(|shortage| format!("{} {}", shortage.action, shortage.cause(Audience::Operator))),
            state: Some(format!("{} MB are free, and state needs {} MB", free >> 20, needed >> 20)),
            scratch: node.pools.scratch_problem(),
            limits: node.pools.unenforced_limits(),
            panics: background::recent_panics(),
            clock: match node.clocks.verdict() {
                ClockVerdict::Wrong { ahead_ms } => Some(format!(
                    "it is {} {}",
                    span(ahead_ms.unsigned_abs()),
                    if ahead_ms > 0 { "ahead" } else { "behind" }
                )),
                _ => None,
            },
            placement: NodeDemand(&node.invoker).obstacle(),
            log: stderr::has_recent_drops().then(|| format!("{} since it started", stderr::dropped_lines())),
        }
    }

    /// The problems of the node `name`.
    pub fn problems(&self, name: &str, conditions: &Conditions) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut add = |kind: &str, what: &str, cause: Option<&str>, fix: &str| {
            let cause = cause.unwrap_or("`whisp status` on that node has the details");
            problems.push(Problem::new(kind, Severity::Warning, format!("{name} {what}: {cause}"), fix));
        };
        if conditions.is_memory_short {
            let fix = "raise its --memory, add a node, or lower the memory limits of apps and actions";
            add(MEMORY_SHORT, "has refused or delayed work for lack of memory", self.memory.as_deref(), fix);
        }
        // A full disk is reported as such.
        if conditions.is_state_limited && !conditions.is_disk_short {
            let fix = "free some space, or lower min_free_disk; `whisp status` shows what uses the disk";
            add(STATE_LIMITED, "refuses new state because its disk is low", self.state.as_deref(), fix);
        }
        if conditions.is_scratch_in_memory {
            let fix = "correct the cause; until then, these files count against their containers' memory limits";
            add(SCRATCH_IN_MEMORY, "keeps temporary files in memory", self.scratch.as_deref(), fix);
        }
        if conditions.has_unenforced_limits {
            let fix = "enable the cgroup controllers that `docker info` misses, and restart the engine and the node";
            add(LIMITS_UNENFORCED, "cannot enforce the limits of its containers", self.limits.as_deref(), fix);
        }
        if conditions.has_wrong_clock {
            let fix = "synchronize its clock; until then it uses the cluster's time, and other nodes take its work";
            add(CLOCK_OFFSET, "has a clock that differs from the cluster's", self.clock.as_deref(), fix);
        }
        if conditions.has_unplaceable_work {
            let fix =
                "start such a node, update the action, or end the work with `whisp activation cancel --all ACTION`";
            add(UNPLACEABLE, "has accepted work that waits for a suitable node", self.placement.as_deref(), fix);
        }
        if conditions.has_loop_panicked {
            let fix =
                "the node keeps retrying; this is a bug in Whisp, so please report it with the panic from its log";
            add(LOOP_PANICKED, "has had a panic in a background loop", self.panics.as_deref(), fix);
        }
        if conditions.has_dropped_log {
            let fix = "repair what reads or stores its standard error, such as the journal, or log less with WHISP_LOG";
            add(LOG_DROPPED, "has dropped lines of its log", self.log.as_deref(), fix);
        }
        problems
    }
}
