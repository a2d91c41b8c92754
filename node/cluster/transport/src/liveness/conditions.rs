//! What keeps a node from taking work. Its load says only that it takes none.

/// The gossip key. Its value is the names of the conditions that hold, one per line. Unknown names are ignored.
pub(super) const KEY: &str = "conditions.1";

/// A node's report on itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Conditions {
    pub is_drained: bool,
    pub is_disk_short: bool,
    pub cannot_create_containers: bool,
    pub loses_packets: bool,
    pub has_wrong_clock: bool,
    /// It does not keep up with its Raft groups, or lacks a link to one of their leaders.
    pub is_unhealthy: bool,
    /// This and the following are only reported: the node still takes work.
    pub is_memory_short: bool,
    pub is_state_limited: bool,
    pub is_scratch_in_memory: bool,
    pub has_loop_panicked: bool,
    pub has_unplaceable_work: bool,
    pub has_unenforced_limits: bool,
    /// It leads a Raft group, so a peer without a link to it is unhealthy.
    pub leads: bool,
    /// Its fsyncs take too long for the Raft timers.
    pub has_slow_disk: bool,
    /// Even the round trip to its nearest peer takes too long for the Raft timers.
    pub has_slow_links: bool,
    /// Its process is shutting down.
    pub is_stopping: bool,
    pub has_dropped_log: bool,
}

impl Conditions {
    fn by_name(&mut self) -> [(&'static str, &mut bool); 17] {
        [
            ("drained", &mut self.is_drained),
            ("disk", &mut self.is_disk_short),
            ("containers", &mut self.cannot_create_containers),
            ("packet-loss", &mut self.loses_packets),
            ("memory", &mut self.is_memory_short),
            ("state", &mut self.is_state_limited),
            ("scratch", &mut self.is_scratch_in_memory),
            ("loop-panic", &mut self.has_loop_panicked),
            ("clock", &mut self.has_wrong_clock),
            ("unplaceable", &mut self.has_unplaceable_work),
            ("unhealthy", &mut self.is_unhealthy),
            ("leader", &mut self.leads),
            ("limits", &mut self.has_unenforced_limits),
            ("slow-disk", &mut self.has_slow_disk),
            ("slow-links", &mut self.has_slow_links),
            ("stopping", &mut self.is_stopping),
            ("log-drops", &mut self.has_dropped_log),
        ]
    }

    pub(super) fn encode(mut self) -> String {
        let names: Vec<&str> = self.by_name().into_iter().filter(|(_, holds)| **holds).map(|(name, _)| name).collect();
        names.join("\n")
    }

    pub(super) fn decode(value: &str) -> Self {
        let mut conditions = Self::default();
        for (name, holds) in conditions.by_name() {
            *holds = value.lines().any(|line| line == name);
        }
        conditions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_frozen() {
        let all = Conditions {
            is_drained: true,
            is_disk_short: true,
            cannot_create_containers: true,
            loses_packets: true,
            has_wrong_clock: true,
            has_unplaceable_work: true,
            is_memory_short: true,
            is_state_limited: true,
            is_scratch_in_memory: true,
            has_loop_panicked: true,
            is_unhealthy: true,
            leads: true,
            has_unenforced_limits: true,
            has_slow_disk: true,
            has_slow_links: true,
            is_stopping: true,
            has_dropped_log: true,
        };
        assert_eq!(
            (KEY, all.encode().as_str()),
            (
                "conditions.1",
                "drained\ndisk\ncontainers\npacket-loss\nmemory\nstate\nscratch\nloop-panic\nclock\nunplaceable\n\
                 unhealthy\nleader\nlimits\nslow-disk\nslow-links\nstopping\nlog-drops"
            )
        );
        assert_eq!(Conditions::decode(&all.encode()), all);
        assert_eq!(Conditions::decode("later\ndisk"), Conditions { is_disk_short: true, ..Conditions::default() });
    }
}
