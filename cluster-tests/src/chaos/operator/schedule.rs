//! What the operator does, when and to whom. Everything here follows from the seed.

use std::time::Duration;

use clap::ValueEnum;
use rand::{Rng, SeedableRng, rngs::StdRng, seq::SliceRandom};

/// One task or slip of an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Step {
    /// Kill a node and restart it
    Kill,
    /// Drain a node and undrain it
    Drain,
    /// Remove a running node
    Remove,
    /// Add a node
    Join,
    /// Start a copy of a running node at another address
    Clone,
    /// Restart a node on an earlier copy of its disk
    RollBack,
    /// Restart a node on an empty disk
    EmptyDisk,
    /// Restart a node on an empty disk and without --join
    EmptyFounder,
    /// Rotate the cluster token
    RotateToken,
    /// Raise the feature level; this happens once
    Finalize,
    /// Kill a majority and restart a survivor
    LoseMajority,
    /// Delete the code files of all nodes, and put one node's back
    LoseCode,
    /// Restart the nodes into three zones, and kill one zone
    LoseZone,
    /// Kill a compute node, and restart it once the cluster has dropped it
    KillCompute,
    /// Send SIGTERM to a compute node
    StopCompute,
    /// Restart a compute node that has left and missed a token rotation
    RejoinCompute,
    /// Restart a node as a compute node, as a data node, and as before
    ChangeRole,
    /// Start a node, and send SIGTERM to one that leaves on stop
    Replace,
    /// Give two nodes different shared settings, and remove them again
    DifferSettings,
    /// Set the clock of a shard's leader back and forward
    JumpClock,
}

/// What else happens to the cluster during a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Moment {
    Calm,
    /// Another node is killed before the step.
    AnotherDown,
    /// Another node is killed after the step has begun.
    Interrupted,
    /// A new node is started before the step.
    DuringJoin,
}

impl Step {
    pub fn all() -> &'static [Self] {
        Self::value_variants()
    }

    /// Whether the step uses roles, zones or shared settings, which a cluster below level 5 lacks.
    pub(super) fn needs_finalize(self) -> bool {
        use Step::{ChangeRole, DifferSettings, KillCompute, LoseZone, RejoinCompute, StopCompute};
        matches!(self, LoseZone | KillCompute | StopCompute | RejoinCompute | ChangeRole | DifferSettings)
    }

    /// The moments at which the step is taken. The first is the most harmful, and even a short run has it.
    fn moments(self) -> &'static [Moment] {
        use Moment::{AnotherDown, Calm, DuringJoin, Interrupted};
        match self {
            Self::Kill => &[DuringJoin, AnotherDown, Calm],
            Self::Drain | Self::Remove => &[AnotherDown, Interrupted, DuringJoin, Calm],
            Self::Join => &[Interrupted, AnotherDown, Calm],
            Self::Clone | Self::EmptyDisk => &[AnotherDown, DuringJoin, Calm],
            // A rollback while another voter is down cannot be detected, and is outside P1.
            Self::RollBack => &[Calm, DuringJoin],
            Self::EmptyFounder => &[Calm, AnotherDown],
            Self::RotateToken => &[Interrupted, AnotherDown, DuringJoin, Calm],
            Self::Finalize => &[Interrupted],
            Self::LoseMajority | Self::LoseCode | Self::LoseZone => &[Calm],
            Self::KillCompute | Self::ChangeRole => &[AnotherDown, Calm],
            Self::StopCompute | Self::RejoinCompute => &[Interrupted, AnotherDown, Calm],
            // Only in a calm cluster must the handover succeed.
            Self::Replace => &[Calm, Interrupted, AnotherDown],
            Self::DifferSettings => &[DuringJoin, AnotherDown, Calm],
            // Of three nodes with one down, the correct clocks would be no majority.
            Self::JumpClock => &[Calm, DuringJoin],
        }
    }
}

/// One step with its random choices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Round {
    pub step: Step,
    pub moment: Moment,
    /// The time between the start of the step and the kill or join of `moment`.
    pub delay: Duration,
    /// A permutation of the members, which assigns their parts in the round.
    pub order: Vec<usize>,
    /// Whether a disk is copied from a paused node, as a hypervisor does, rather than from a stopped one.
    pub is_live_copy: bool,
}

/// Rounds in passes. A pass has each step once, and a step has each of its moments before one is repeated.
pub(super) struct Schedule {
    rng: StdRng,
    nodes: usize,
    steps: Vec<Step>,
    /// The rest of the current pass.
    pending: Vec<(Step, Moment)>,
    passes: usize,
}

impl Schedule {
    pub fn new(seed: u64, nodes: usize, steps: &[Step]) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), nodes, steps: steps.to_vec(), pending: Vec::new(), passes: 0 }
    }

    fn begin_pass(&mut self) {
        let pass = self.passes;
        let with_moment = |step: &Step| (*step, step.moments()[pass % step.moments().len()]);
        self.pending = self.steps.iter().map(with_moment).collect();
        self.pending.shuffle(&mut self.rng);
        if let Some(finalize) = self.pending.iter().position(|(step, _)| *step == Step::Finalize) {
            // Rounds are taken from the end, so this postpones the steps that would come too early.
            self.pending[finalize..].sort_by_key(|(step, _)| !step.needs_finalize());
        }
        self.steps.retain(|step| *step != Step::Finalize);
        self.passes += 1;
    }
}

impl Iterator for Schedule {
    type Item = Round;

    fn next(&mut self) -> Option<Round> {
        if self.pending.is_empty() {
            self.begin_pass();
        }
        let (step, moment) = self.pending.pop()?;
        let max_delay_ms = match moment {
            Moment::Calm => 0,
            // The cluster may or may not have noticed the kill.
            Moment::AnotherDown if self.rng.random() => 5000,
            _ => 400,
        };
        let delay = Duration::from_millis(self.rng.random_range(0..=max_delay_ms));
        let mut order: Vec<usize> = (0..self.nodes).collect();
        order.shuffle(&mut self.rng);
        Some(Round { step, moment, delay, order, is_live_copy: self.rng.random() })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn rounds(seed: u64, passes: usize) -> Vec<Round> {
        Schedule::new(seed, 5, Step::all()).take(passes * Step::all().len()).collect()
    }

    #[test]
    fn the_seed_decides_the_schedule() {
        assert_eq!(rounds(1, 3), rounds(1, 3));
        assert_ne!(rounds(1, 3), rounds(2, 3));
    }

    #[test]
    fn one_pass_has_every_step_and_four_have_every_moment() {
        for seed in 0..20 {
            let taken =
                |passes| BTreeSet::from_iter(rounds(seed, passes).iter().map(|round| (round.step, round.moment)));
            assert_eq!(Vec::from_iter(taken(1).iter().map(|(step, _)| *step)), Step::all());
            assert!(taken(1).contains(&(Step::Remove, Moment::AnotherDown)));
            assert_eq!(taken(4).len(), Step::all().iter().map(|step| step.moments().len()).sum::<usize>());
        }
    }

    #[test]
    fn no_other_node_is_killed_during_a_rollback() {
        let rollbacks = rounds(1, 20).into_iter().filter(|round| round.step == Step::RollBack);
        let moments: BTreeSet<Moment> = rollbacks.map(|round| round.moment).collect();
        assert_eq!(moments, BTreeSet::from([Moment::Calm, Moment::DuringJoin]));
    }

    #[test]
    fn no_step_comes_before_its_feature_level() {
        for seed in 0..20 {
            let mut early = rounds(seed, 1).into_iter().take_while(|round| round.step != Step::Finalize);
            assert!(early.all(|round| !round.step.needs_finalize()));
        }
    }

    #[test]
    fn a_cluster_is_finalized_once() {
        assert_eq!(Schedule::new(1, 3, &[Step::Finalize]).take(10).count(), 1);
    }
}
