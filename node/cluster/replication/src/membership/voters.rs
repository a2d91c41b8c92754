//! Chooses the voters of `meta`, and the steps by which any group reaches its wanted voters. No I/O, no clock.

use std::collections::BTreeSet;

use protocol::NodeId;

use super::shard_placement::REPLICAS;
use crate::roster::Roster;

/// Maximum number of `meta` voters. All other nodes are learners.
const MAX_VOTERS: usize = 5;

/// The most `meta` voters among so many members: odd, and at most five.
pub(super) fn meta_voter_count(members: usize) -> usize {
    let number = members.clamp(1, MAX_VOTERS);
    number - usize::from(number.is_multiple_of(2))
}

/// Chooses the voters of `meta`, evenly from the zones. Members that are gone do not count, unless fewer than three others
/// remain. `members` may store data, and is in order of preference, both for promotion and for staying.
pub(super) fn meta_voters(
    members: &[u64],
    now: &BTreeSet<u64>,
    roster: &Roster,
    is_gone: impl Fn(u64) -> bool,
    is_ready: impl Fn(u64) -> bool,
) -> Vec<u64> {
    let present = members.iter().filter(|node| !is_gone(**node)).count();
    let most = meta_voter_count(present.max(members.len().min(REPLICAS)));
    let (mut candidates, learners): (Vec<u64>, Vec<u64>) = members.iter().partition(|node| now.contains(node));
    let staying = candidates.len();
    candidates.extend(learners.into_iter().filter(|node| is_ready(*node)));
    // Learners are promoted two by two, so that the number stays odd.
    let number = meta_voter_count(candidates.len()).max(staying).min(most);
    let mut voters: Vec<u64> = Vec::new();
    for _ in 0..number {
        let unused = candidates.iter().copied().filter(|node| !voters.contains(node));
        voters.extend(unused.min_by_key(|node| (is_gone(*node), zone_mates(roster, *node, &voters))));
    }
    // Five voters are less safe than three if one zone has three of them.
    if voters.len() > REPLICAS && !survives_any_zone(roster, &voters) && survives_any_zone(roster, &voters[..REPLICAS])
    {
        voters.truncate(REPLICAS);
    }
    voters.sort_unstable();
    voters
}

/// The voters after the next change from `now` towards `goal`. Unless their number changes, that replaces one of them:
/// preferably one that is not `live`, with one that is, and so that the group stays spread over its zones.
pub(super) fn next_voters(
    now: &BTreeSet<u64>,
    goal: &BTreeSet<u64>,
    live: &BTreeSet<u64>,
    leader: u64,
    roster: &Roster,
) -> BTreeSet<u64> {
    let swaps = now.difference(goal).flat_map(|old| goal.difference(now).map(move |new| (*old, *new)));
    let after = |(old, new): (u64, u64)| now.iter().copied().filter(move |node| *node != old).chain([new]);
    let best = swaps.min_by_key(|&(old, new)| {
        let voters: Vec<u64> = after((old, new)).collect();
        let crowding: usize = voters.iter().map(|node| zone_mates(roster, *node, &voters)).sum();
        (live.contains(&old), crowding, !live.contains(&new), old == leader)
    });
    best.filter(|_| now.len() == goal.len()).map_or_else(|| goal.clone(), |swap| after(swap).collect())
}

fn zone_mates(roster: &Roster, node: u64, voters: &[u64]) -> usize {
    roster.zone_mates(NodeId(node), voters.iter().copied().map(NodeId))
}

fn survives_any_zone(roster: &Roster, voters: &[u64]) -> bool {
    voters.iter().all(|node| 2 * (zone_mates(roster, *node, voters) + 1) < voters.len())
}

/// Whether the voters may change from `now` to `goal` while the nodes in `without` lack code blobs. Every new voter and
/// a majority must have all blobs, as after an upload. One existing voter with a full disk thus does not block the
/// change.
pub(super) fn keep_code(goal: &BTreeSet<u64>, now: &BTreeSet<u64>, without: &BTreeSet<u64>) -> bool {
    without.is_subset(now) && 2 * without.len() < goal.len()
}

/// Whether the voters may change from `now` to `goal`. A membership takes effect when it is appended, so without a `live`
/// quorum of `goal`, the group could neither commit it nor undo it.
pub(super) fn keeps_quorum(goal: &BTreeSet<u64>, now: &BTreeSet<u64>, live: &BTreeSet<u64>) -> bool {
    goal.difference(now).all(|new| live.contains(new)) && 2 * goal.intersection(live).count() > goal.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roster::NodeRegistry;

    #[test]
    fn no_zone_of_three_gets_a_majority() {
        for (zones, wanted) in
            [("aaabbbccc", &[1, 2, 4, 5, 7][..]), ("aaaabc", &[1, 5, 6]), ("aaaab", &[1, 2, 3, 4, 5])]
        {
            let (roster, members) = (NodeRegistry::in_zones(zones).roster, Vec::from_iter(1..=zones.len() as u64));
            assert_eq!(meta_voters(&members, &(1..=5).collect(), &roster, |_| false, |_| true), wanted, "{zones}");
        }
    }

    fn voters(members: &[u64], now: &[u64], gone: &[u64], ready: &[u64]) -> Vec<u64> {
        meta_voters(
            members,
            &now.iter().copied().collect(),
            &Roster::default(),
            |node| gone.contains(&node),
            |node| ready.contains(&node),
        )
    }

    #[test]
    fn an_odd_number_votes_and_at_most_five() {
        assert_eq!(voters(&[1], &[1], &[], &[]), [1]);
        assert_eq!(voters(&[1, 2], &[1], &[], &[2]), [1]);
        assert_eq!(voters(&[1, 2, 3], &[1], &[], &[2, 3]), [1, 2, 3]);
        assert_eq!(voters(&[1, 2, 3, 4], &[1, 2, 3], &[], &[4]), [1, 2, 3]);
        assert_eq!(voters(&[1, 2, 3, 4, 5, 6, 7], &[1, 2, 3], &[], &[4, 5, 6, 7]), [1, 2, 3, 4, 5]);
        assert_eq!(voters(&[1, 2], &[1, 2, 3], &[], &[]), [1]);
    }

    #[test]
    fn evicted_members_stop_voting_down_to_three_and_vote_again_when_they_return() {
        let all = [1, 2, 3, 4, 5];
        assert_eq!(voters(&all, &all, &[1], &[]), [2, 3, 4]);
        assert_eq!(voters(&all, &all, &[1, 2], &[]), [3, 4, 5]);
        assert_eq!(voters(&all, &[3, 4, 5], &[1, 2, 3], &[]), [3, 4, 5]);
        assert_eq!(voters(&all, &[3, 4, 5], &[], &[1, 2]), all);
        assert_eq!(voters(&[1, 2, 3, 4, 5, 6], &all, &[1], &[6]), [2, 3, 4, 5, 6]);
    }

    #[test]
    fn of_too_many_voters_the_fittest_stay() {
        assert_eq!(voters(&[2, 1], &[1, 2, 3], &[], &[]), [2]);
        assert_eq!(voters(&[2, 3, 4, 1], &[1, 2, 3, 4, 5], &[], &[]), [2, 3, 4]);
    }

    #[test]
    fn who_comes_has_all_code_and_so_does_a_majority() {
        let keep = |goal: &[u64], without: &[u64]| {
            let set = |nodes: &[u64]| nodes.iter().copied().collect::<BTreeSet<_>>();
            keep_code(&set(goal), &set(&[1, 2, 3]), &set(without))
        };
        assert!(keep(&[1, 3, 4], &[]) && keep(&[1, 3, 4], &[3]), "one that stays may have no room");
        assert!(!keep(&[1, 3, 4], &[4]) && !keep(&[1, 3, 4], &[1, 3]));
        assert!(keep(&[3], &[]) && !keep(&[3], &[3]), "nobody else would have it");
    }

    #[test]
    fn a_change_needs_every_new_voter_and_a_majority_alive() {
        let keeps = |goal: &[u64], live: &[u64]| {
            let set = |nodes: &[u64]| nodes.iter().copied().collect::<BTreeSet<_>>();
            keeps_quorum(&set(goal), &set(&[1, 2, 3]), &set(live))
        };
        assert!(keeps(&[1, 2], &[1, 2]) && keeps(&[2, 3, 4], &[1, 2, 4]));
        assert!(!keeps(&[2, 3], &[1, 2]) && !keeps(&[3], &[1, 2]));
        assert!(!keeps(&[2, 3, 4], &[1, 2, 3]));
    }

    #[test]
    fn who_is_gone_votes_until_another_is_ready() {
        assert_eq!(voters(&[1, 2, 3], &[1, 2, 3], &[2], &[]), [1, 2, 3]);
        assert_eq!(voters(&[1, 2, 3, 4], &[1, 2, 3], &[2], &[]), [1, 2, 3]);
        assert_eq!(voters(&[1, 2, 3, 4], &[1, 2, 3], &[2], &[4]), [1, 3, 4]);
        assert_eq!(voters(&[2, 3], &[1, 2, 3], &[2], &[]), [3]);
        assert_eq!(voters(&[1, 2, 3], &[1], &[], &[3]), [1], "the second of two comes soon");
        assert_eq!(voters(&[1, 3, 4, 5], &[1, 2, 3], &[], &[4, 5]), [1, 3, 4]);
    }
}
