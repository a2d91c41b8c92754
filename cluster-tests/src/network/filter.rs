//! Selects the packets that a link drops.

/// The offset of the protocol in an IPv4 header. Every fragment has it.
const PROTOCOL: usize = 9;
const ETHERNET_MTU: usize = 1500;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Filter {
    All,
    Tcp,
    Udp,
    /// In bytes, with headers. The sender gets no ICMP message, so it does not learn the limit.
    LargerThan(usize),
    /// The datagrams that Ethernet would have to fragment. The test's links carry larger packets, and TCP never needs fragments.
    Fragments,
}

impl Filter {
    /// `packet` has a whole IPv4 header.
    pub(super) fn matches(self, packet: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Tcp => i32::from(packet[PROTOCOL]) == libc::IPPROTO_TCP,
            Self::Udp => i32::from(packet[PROTOCOL]) == libc::IPPROTO_UDP,
            Self::LargerThan(limit) => packet.len() > limit,
            Self::Fragments => Self::Udp.matches(packet) && packet.len() > ETHERNET_MTU,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_passes_other_protocols_and_sizes() {
        let filters = [Filter::All, Filter::Tcp, Filter::Udp, Filter::LargerThan(40), Filter::Fragments];
        let matches = |protocol, length| {
            let mut packet = vec![0; length];
            packet[9] = protocol;
            filters.map(|filter| filter.matches(&packet))
        };
        assert_eq!(matches(6, 40), [true, true, false, false, false]);
        assert_eq!(matches(17, 41), [true, false, true, true, false]);
        assert_eq!(matches(6, 1501), [true, true, false, true, false]);
        assert_eq!(matches(17, 1501), [true, false, true, true, true]);
    }
}
