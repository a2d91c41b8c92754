//! Which workers of one type a node claims. A claim lasts as long as its session, so a worker moves only if its node gives
//! it up, is lost, or has two more than another, or if all are in one zone.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{NodeId, SessionId};

/// A node that may take workers.
pub(crate) struct Claimant<'a> {
    pub session: SessionId,
    /// All open sessions.
    pub open: &'a BTreeSet<SessionId>,
    /// Its part of an even distribution. `None` if it has no free memory or has failed to run the app, and so takes only
    /// what others leave.
    pub share: Option<usize>,
    /// Whether the other nodes have had time to claim their shares.
    pub takes_leftovers: bool,
    /// The result of [`adds_second_zone`].
    pub adds_zone: bool,
}

/// Whether there are several workers, all in one zone, and `node` is in another.
pub(crate) fn adds_second_zone<'z>(
    claims: &[Option<SessionId>],
    node: NodeId,
    zone_of: impl Fn(NodeId) -> Option<&'z str>,
) -> bool {
    let zones: Option<BTreeSet<&str>> = claims.iter().map(|claim| zone_of((*claim)?.node)).collect();
    claims.len() > 1 && zones.zip(zone_of(node)).is_some_and(|(zones, own)| zones.len() == 1 && !zones.contains(own))
}

pub(crate) fn is_vacant(claim: Option<SessionId>, open: &BTreeSet<SessionId>) -> bool {
    claim.is_none_or(|session| !open.contains(&session))
}

impl Claimant<'_> {
    /// Takes workers for as long as `reserve` finds memory for one more.
    pub fn claim(&self, claims: &mut [Option<SessionId>], mut reserve: impl FnMut() -> bool) {
        let held = claims.iter().filter(|claim| **claim == Some(self.session)).count();
        let vacant: Vec<usize> = (0..claims.len()).filter(|index| is_vacant(claims[*index], self.open)).collect();
        let wanted = if vacant.is_empty() {
            let movable = surplus(claims, held).or(self.adds_zone.then_some(0));
            Vec::from_iter(self.share.and(movable))
        } else {
            let missing = self.share.unwrap_or(0).saturating_sub(held);
            // One leftover at a time, so that the nodes with room take turns.
            vacant.into_iter().take(missing.max(self.takes_leftovers.into())).collect()
        };
        for index in wanted.into_iter().take_while(|_| reserve()) {
            claims[index] = Some(self.session);
        }
    }
}

/// The last worker of the node that has the most, if that is at least two more than `held`.
fn surplus(claims: &[Option<SessionId>], held: usize) -> Option<usize> {
    let mut by_session = BTreeMap::<_, Vec<usize>>::new();
    for (index, claim) in claims.iter().enumerate() {
        by_session.entry(claim).or_default().push(index);
    }
    by_session.into_values().max_by_key(Vec::len).filter(|most| most.len() >= held + 2)?.pop()
}

#[cfg(test)]
mod tests {
    use whisp_containers::min_warm::{ShareKey, share_of};

    use super::*;

    type Claims = Vec<Option<SessionId>>;

    fn session(node: u64) -> SessionId {
        SessionId { node: NodeId(node), incarnation: 1 }
    }

    fn zone_of(node: NodeId) -> Option<&'static str> {
        [None, Some("a"), Some("b")][node.0 as usize / 10]
    }

    fn held(claims: &Claims, node: u64) -> usize {
        claims.iter().filter(|claim| **claim == Some(session(node))).count()
    }

    /// Lets the nodes, each with room for some workers, claim until nothing changes. Returns the number of starts.
    fn settle(claims: &mut Claims, rooms: &[(u64, usize)]) -> usize {
        let open = rooms.iter().map(|(node, _)| session(*node)).collect();
        let nodes: Vec<NodeId> = rooms.iter().map(|(node, _)| NodeId(*node)).collect();
        let key =
            ShareKey::workers(&protocol::FullyQualifiedName::parse("guest/shop").unwrap(), &claims.len().to_string());
        let mut starts = 0;
        for round in 0..100 {
            let before = starts;
            for &(node, room) in rooms {
                let share = Some(share_of(key, claims.len(), NodeId(node), &nodes, zone_of));
                let adds_zone = adds_second_zone(claims, NodeId(node), zone_of);
                let mut free = held(claims, node)..room;
                let claimant =
                    Claimant { session: session(node), open: &open, share, takes_leftovers: round > 0, adds_zone };
                claimant.claim(claims, || free.next().inspect(|_| starts += 1).is_some());
            }
            if round > 0 && starts == before {
                return starts;
            }
        }
        panic!("the nodes keep moving workers: {claims:?}");
    }

    #[test]
    fn one_worker_moves_when_a_second_zone_appears() {
        let mut claims = vec![Some(session(10)), Some(session(11))];
        assert_eq!(settle(&mut claims, &[(10, 9), (11, 9), (12, 9)]), 0);
        assert_eq!(settle(&mut claims, &[(10, 9), (11, 9), (20, 9), (21, 9)]), 1);
        assert_eq!(held(&claims, 20), 1);
    }

    #[test]
    fn workers_spread_evenly_with_the_fewest_moves() {
        let all = [(1, 99), (2, 99), (3, 99)];
        for count in 1..20 {
            let mut claims = vec![None; count];
            let is_even =
                |claims: &Claims| (1..=3).all(|node| (count / 3..=count.div_ceil(3)).contains(&held(claims, node)));
            assert_eq!(settle(&mut claims, &all), count);
            assert!(is_even(&claims), "{claims:?}");
            let lost = held(&claims, 3);
            assert_eq!(settle(&mut claims, &all[..2]), lost, "only the lost node's workers move");
            assert_eq!(settle(&mut claims, &all), count / 3, "a node that returns takes no more than it must");
            assert!(is_even(&claims), "{claims:?}");
        }
    }

    #[test]
    fn nodes_with_memory_take_what_others_cannot() {
        let mut claims = vec![None; 6];
        settle(&mut claims, &[(1, 0), (2, 1), (3, 4)]);
        assert_eq!([1, 2, 3].map(|node| held(&claims, node)), [0, 1, 4]);
        assert_eq!(claims[5], None);
    }

    #[test]
    fn a_node_without_a_share_takes_no_running_worker() {
        let open = [session(1), session(2)].into();
        let mut claims = vec![Some(session(1)); 4];
        Claimant { session: session(2), open: &open, share: None, takes_leftovers: true, adds_zone: false }
            .claim(&mut claims, || true);
        assert_eq!(held(&claims, 1), 4);
    }
}
