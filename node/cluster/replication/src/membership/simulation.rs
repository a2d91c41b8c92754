//! Runs the real placement and voter changes on seeded histories of 3 to 200 nodes in uneven zones.

use std::collections::BTreeSet;

use protocol::{NodeId, ShardId, cluster::ShardMap};
use raft_store::GroupId;
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IteratorRandom};
use whisp_admin_api::FaultTolerance;

use super::{
    reachability::{Reachable, VoterLayout},
    registry::mark_removed,
    shard_placement::next_map,
    tolerance::assess,
    voters::{keeps_quorum, meta_voters, next_voters},
};
use crate::{
    health::ClusterHealth,
    roster::{NodeRegistry, NodeRole},
};

const SHARDS: usize = 8;

struct Fleet {
    registry: NodeRegistry,
    map: ShardMap,
    /// The shards, and then `meta`.
    voters: Vec<BTreeSet<u64>>,
    down: BTreeSet<NodeId>,
    gone: BTreeSet<NodeId>,
}

impl Fleet {
    fn live(&self) -> BTreeSet<NodeId> {
        self.registry.table.0.iter().map(|entry| entry.node).filter(|node| !self.down.contains(node)).collect()
    }

    /// What status says while a group changes to `joint`, checked against every failure that it speaks of.
    fn checked_tolerance(&self, joint: Option<(usize, &BTreeSet<u64>)>) -> FaultTolerance {
        let mut configs: Vec<Vec<&BTreeSet<u64>>> = self.voters.iter().map(|voters| vec![voters]).collect();
        joint.into_iter().for_each(|(group, next)| configs[group].push(next));
        let ids = (0..SHARDS as u16).map(|shard| GroupId::Shard(ShardId(shard))).chain([GroupId::Meta]);
        let sets =
            configs.iter().map(|sets| sets.iter().map(|set| set.iter().copied().map(NodeId).collect()).collect());
        let layout = VoterLayout { groups: ids.zip(sets).collect(), health: ClusterHealth::new(NodeId(1)).into() };
        let stated = assess(&layout, &Reachable(Some(self.live())), &self.registry.roster);
        let survives = |fails: &dyn Fn(NodeId) -> bool| {
            let runs = |node: &&u64| !self.down.contains(&NodeId(**node)) && !fails(NodeId(**node));
            configs.iter().flatten().all(|voters| 2 * voters.iter().filter(runs).count() > voters.len())
        };
        let spares_any = configs.iter().flatten().copied().flatten().all(|voter| survives(&|node| node.0 == *voter));
        assert!(survives(&|_| false), "a change cost a quorum");
        assert_eq!(stated.tolerated_failures, Some(usize::from(spares_any)));
        for (zones, is_spare) in [(&stated.tolerated_zones, true), (&stated.required_zones, false)] {
            for zone in zones {
                assert_eq!(survives(&|node| self.registry.roster.zone(node) == Some(zone)), is_spare, "{zone}");
            }
        }
        stated
    }

    /// One round of all leaders. Returns whether a group changed.
    fn reconcile(&mut self) -> bool {
        let lost = Vec::from_iter(self.down.iter().copied());
        self.map = next_map(&self.registry, &self.map, &lost, |node| self.gone.contains(&node));
        let live: BTreeSet<u64> = self.live().iter().map(|node| node.0).collect();
        let mut members: Vec<u64> = self.registry.storage_nodes().map(|node| node.0).collect();
        members.sort_by_key(|node| !live.contains(node));
        let (roster, is_gone) = (&self.registry.roster, |node| self.gone.contains(&NodeId(node)));
        let meta = meta_voters(&members, &self.voters[SHARDS], roster, is_gone, |node| live.contains(&node));
        let shards = self.map.0.iter().map(|replicas| replicas.iter().map(|node| node.0).collect());
        let goals: Vec<BTreeSet<u64>> = shards.chain([meta.into_iter().collect()]).collect();
        let before = self.voters.clone();
        for (group, (now, goal)) in before.iter().zip(goals).enumerate() {
            let next = next_voters(now, &goal, &live, *now.intersection(&live).next().unwrap(), roster);
            if next != *now && keeps_quorum(&next, now, &live) {
                assert!(next.len() != now.len() || next.difference(now).count() == 1, "{now:?} to {next:?}");
                let (stated, joint) = (self.checked_tolerance(None), self.checked_tolerance(Some((group, &next))));
                if self.down.is_empty() && self.zone_count() >= 3 && stated.required_zones.is_empty() {
                    assert_eq!(joint.required_zones, [""; 0], "{now:?} to {next:?}");
                }
                self.voters[group] = next;
            }
        }
        self.voters != before
    }

    fn settle(&mut self) {
        assert!((0..8).any(|_| !self.reconcile()), "the voters keep changing");
        let stated = self.checked_tolerance(None);
        if self.down == self.gone && self.running_storage().count() >= 3 {
            assert_eq!(stated.tolerated_failures, Some(1));
            assert!(self.zone_count() < 3 || stated.required_zones.is_empty(), "{stated:?}");
            assert!(self.voters.iter().flatten().all(|voter| self.running_storage().any(|node| node.0 == *voter)));
        }
    }

    fn running_storage(&self) -> impl Iterator<Item = NodeId> {
        self.registry.storage_nodes().filter(|node| !self.down.contains(node))
    }

    fn zone_count(&self) -> usize {
        self.running_storage().filter_map(|node| self.registry.roster.zone(node)).collect::<BTreeSet<_>>().len()
    }

    fn join(&mut self, role: NodeRole, zone: char) {
        self.settle();
        let (before, node) = (self.map.clone(), self.registry.add(role, zone));
        self.settle();
        let added = self.map.0.iter().zip(&before.0).flat_map(|(now, then)| now.iter().filter(|it| !then.contains(it)));
        let (own, others): (Vec<NodeId>, Vec<NodeId>) = added.partition(|added| **added == node);
        assert!(others.len() <= 2, "{node} took {} replicas, and {others:?} more", own.len());
        let held = |node| self.map.0.iter().filter(|replicas| replicas.contains(&node)).count();
        let mates = self.running_storage().filter(|other| self.registry.roster.zone_mates(node, [*other]) == 1);
        assert!(mates.map(held).all(|count| own.len() <= count + 1), "{node} took more than its share");
    }

    fn act(&mut self, rng: &mut StdRng, zone: char) {
        let (stated, node) = (self.checked_tolerance(None), self.running_storage().choose(rng).unwrap());
        let can_shrink = self.running_storage().count() > 3;
        let labels = &mut self.registry.roster.profiles.get_mut(&node).unwrap().labels;
        match rng.random_range(0..10) {
            0 => labels.zone = Some(zone.to_string()),
            1 if can_shrink => labels.role = NodeRole::Compute,
            2 if can_shrink => mark_removed(&mut self.registry, node).unwrap(),
            3 if stated.tolerated_failures == Some(1) => _ = self.down.insert(node),
            4 if stated.tolerated_zones.contains(&zone.to_string()) => {
                let is_hit = |node: &NodeId| self.registry.roster.zone(*node) == Some(&zone.to_string());
                let hit: Vec<NodeId> = self.live().into_iter().filter(is_hit).collect();
                self.down.extend(hit);
            }
            5 => self.gone.clone_from(&self.down),
            6 => (self.down, self.gone) = Default::default(),
            7 => self.join(NodeRole::Compute, zone),
            _ => self.join(NodeRole::All, zone),
        }
    }
}

#[test]
fn the_stated_tolerance_holds_after_every_step_and_a_join_moves_its_share() {
    for (seed, size) in (3..=12).cycle().take(40).chain([25, 60, 200]).enumerate() {
        println!("seed {seed}, {size} nodes");
        let mut rng = StdRng::seed_from_u64(seed as u64);
        let zones = ["aaaabbc", "aaaaaaaabc", "aab", "aaabbcd-", "abc", "aabcde"][seed % 6];
        let pick = |rng: &mut StdRng| zones.chars().filter(|zone| *zone != '-').choose(rng).unwrap();
        let initial: String = (0..size).map(|_| zones.chars().choose(&mut rng).unwrap()).collect();
        let mut fleet = Fleet {
            registry: NodeRegistry::in_zones(&initial),
            map: ShardMap(vec![(1..=3).map(NodeId).collect(); SHARDS]),
            voters: vec![(1..=3).collect(); SHARDS + 1],
            down: BTreeSet::new(),
            gone: BTreeSet::new(),
        };
        for _ in 0..30 {
            let zone = pick(&mut rng);
            fleet.act(&mut rng, zone);
            // The next event often interrupts a rebalancing.
            fleet.reconcile();
        }
        fleet.settle();
    }
}
