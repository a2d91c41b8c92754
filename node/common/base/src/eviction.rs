//! The eviction policy of the disk caches: expired entries go, and then the least recently used ones.

/// An entry that its cache could remove now. `N` is the number of the cache's budgets, such as memory and disk.
pub struct EvictionCandidate<K, T, const N: usize> {
    pub key: K,
    pub last_use: T,
    pub bytes: [u64; N],
    pub is_expired: bool,
}

/// The keys to remove, so that each budget regains its `excess` as far as the `candidates` allow.
pub fn victims<K, T: Ord, const N: usize>(
    candidates: impl IntoIterator<Item = EvictionCandidate<K, T, N>>,
    mut excess: [u64; N],
) -> Vec<K> {
    let mut candidates = Vec::from_iter(candidates);
    candidates.sort_by(|a, b| (!a.is_expired, &a.last_use).cmp(&(!b.is_expired, &b.last_use)));
    let mut victims = Vec::new();
    for EvictionCandidate { key, bytes, is_expired, .. } in candidates {
        let remaining = std::array::from_fn(|budget| excess[budget].saturating_sub(bytes[budget]));
        if is_expired || remaining != excess {
            excess = remaining;
            victims.push(key);
        }
    }
    victims
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_entries_go_first_and_then_the_oldest_that_free_a_full_budget() {
        let evicted = |excess| {
            let entries = [('c', [1, 5]), ('x', [1, 1]), ('a', [1, 0]), ('b', [1, 5])];
            let candidates =
                entries.map(|(key, bytes)| EvictionCandidate { key, last_use: key, bytes, is_expired: key == 'x' });
            String::from_iter(victims(candidates, excess))
        };
        assert_eq!([[0, 0], [1, 1], [2, 0], [0, 6], [9, 0]].map(evicted), ["x", "x", "xa", "xb", "xabc"]);
    }
}
