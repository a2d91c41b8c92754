//! The part of `whisp sandbox-init` that configures the sandbox's network namespace.

use std::{
    fs, io,
    net::{Ipv4Addr, TcpListener, UdpSocket},
    os::fd::{AsFd, BorrowedFd},
};

use crate::{
    connectivity::InnerPolicy,
    control::{self, Address, Answer, Failure, Layer, Order, Uplink},
    dns::RELAY,
    firewall::nftables,
    init::failed,
    netlink::route::Routing,
};

/// Disables IPv6, which the firewall does not cover, on the interface that the namespace is about to get. `::1` stays.
/// Lets servers bind any port, as Docker does.
pub(crate) fn prepare(policy: &InnerPolicy) -> io::Result<()> {
    // Absent if the kernel has no IPv6.
    let file = "/proc/sys/net/ipv6/conf/default/disable_ipv6";
    if matches!(policy, InnerPolicy::Veth | InnerPolicy::Pasta) && fs::exists(file)? {
        fs::write(file, "1")?;
    }
    if *policy != InnerPolicy::Host {
        // Where `/proc/sys` is read-only, only a server on a low port fails, and it reports that itself.
        let _ = fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0");
    }
    Ok(())
}

/// Configures the interfaces. Unless there is only loopback, then answers with the sockets that the node needs in this
/// namespace: UDP and TCP for the DNS relay, with pasta one to nf_tables, and a listener for each of `loopback_ports`
/// and for an [`Uplink::ApiRelay`].
pub(crate) fn connect(control: BorrowedFd<'_>, policy: &InnerPolicy, loopback_ports: &[u16]) -> Result<(), Failure> {
    if *policy == InnerPolicy::Host {
        // The message also says that the node has moved init into its cgroups.
        return control::receive::<Order>(control).map(drop).map_err(failed(Layer::Network, "wait for the node"));
    }
    let uplink = configure_interfaces(control).map_err(failed(Layer::Network, "configure the sandbox network"))?;
    if *policy == InnerPolicy::Loopback {
        return Ok(());
    }
    let udp = UdpSocket::bind(RELAY).map_err(failed(Layer::Network, "bind the DNS port"))?;
    let tcp = TcpListener::bind(RELAY).map_err(failed(Layer::Network, "bind the DNS port"))?;
    let firewall = (*policy == InnerPolicy::Pasta).then(nftables::open).transpose();
    let firewall = firewall.map_err(failed(Layer::Network, "open a socket to nf_tables"))?;
    let mut ports = loopback_ports.to_vec();
    if let Uplink::ApiRelay(port) = uplink {
        ports.push(port);
    }
    let listeners: io::Result<Vec<_>> =
        ports.iter().map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port))).collect();
    let listeners = listeners.map_err(failed(Layer::Network, "bind the allowed ports of 127.0.0.1"))?;
    let mut sockets = vec![udp.as_fd(), tcp.as_fd()];
    sockets.extend(firewall.iter().map(AsFd::as_fd).chain(listeners.iter().map(AsFd::as_fd)));
    control::send(control, &Answer::Done, &sockets).map_err(failed(Layer::Network, "pass the network sockets"))
}

fn configure_interfaces(control: BorrowedFd<'_>) -> io::Result<Uplink> {
    let mut routing = Routing::open()?;
    routing.link_up("lo")?;
    let uplink = match control::receive::<Order>(control)? {
        Some((Order::Network(uplink), _)) => uplink,
        Some(_) => return Err(io::ErrorKind::InvalidInput.into()),
        None => return Err(io::ErrorKind::BrokenPipe.into()),
    };
    if let Uplink::Veth(Address { own, gateway }) = uplink {
        routing.link_up("eth0")?;
        routing.add_address("eth0", own)?;
        routing.add_route(gateway, 32, "eth0", None)?;
        routing.add_route(Ipv4Addr::UNSPECIFIED, 0, "eth0", Some(gateway))?;
    }
    Ok(uplink)
}
