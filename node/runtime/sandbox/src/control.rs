//! Control protocol between the node and a sandbox's init process: JSON messages with file descriptors over a
//! `SOCK_SEQPACKET` socket.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    net::Ipv4Addr,
    os::fd::{BorrowedFd, OwnedFd},
    path::PathBuf,
    time::Duration,
};

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair, sockopt,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    connectivity::InnerPolicy,
    image::ImageSetup,
    reaper::Footprint,
    spawn_options::SpawnOptions,
    spec::{ReadOnlyPath, User},
};

/// Most descriptors in one message; Linux allows 253.
const MAX_FDS: usize = 16;

/// The node's first message to `whisp sandbox-init`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Role {
    Init(Setup),
    /// The lock of the state directory is attached.
    Reaper(Footprint),
}

/// The configuration of a sandbox.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Setup {
    /// The payload's user, as seen inside the sandbox.
    pub user: User,
    /// Make a user namespace. Unless `switch_user` is set, `user` is the calling user there.
    pub user_namespace: bool,
    /// `user` is a host user that differs from init's.
    pub switch_user: bool,
    /// Whether payloads must be restricted with Landlock.
    pub landlock: bool,
    /// An empty folder to build the root on.
    pub mount_point: PathBuf,
    pub read_only: Vec<ReadOnlyPath>,
    pub network: InnerPolicy,
    /// Ports of 127.0.0.1 that the node relays to the host's.
    pub loopback_ports: Vec<u16>,
    /// Lines of `/etc/resolv.conf`.
    pub resolv_conf: String,
}

/// Commands that the node sends after [`Setup`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Order {
    /// The network is connected from outside.
    Network(Uplink),
    /// Assigns the sandbox to a container. If a scratch disk is attached, the answer carries a new Landlock ruleset.
    Adopt { host_name: String, scratch_bytes: u64 },
    /// Start the payload with the four attached descriptors, then drop privileges. With `image`, pivot into the
    /// mounted image first.
    Exec {
        argv: Vec<String>,
        env: Vec<(String, String)>,
        nproc: u32,
        nofile: u32,
        image: Option<ImageSetup>,
        options: Box<SpawnOptions>,
    },
    /// Drop privileges; a zygote's child will join the sandbox by itself.
    AwaitJoin,
    /// Stop (`true`) or resume all processes. Valid after `Exec` or `AwaitJoin`.
    Stop(bool),
    /// Answer with a new TCP socket of the sandbox's network namespace.
    Socket,
    /// As `Socket`, for IPv6.
    SocketV6,
    /// Exit with the last process instead of with the payload. Valid after `Exec`.
    AwaitAll,
}

/// What init must set up besides the loopback interface.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Uplink {
    /// Nothing: there is no other interface, or pasta has configured it.
    Unmanaged,
    Veth(Address),
    /// A listener on this port of 127.0.0.1, which the node relays to its API.
    ApiRelay(u16),
}

/// Addresses for the container's end of a veth pair.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Address {
    pub own: Ipv4Addr,
    pub gateway: Ipv4Addr,
}

/// Answers to [`Setup`] (two: `Started`, later `Ready`) and to each [`Order`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// Init has started and its pidfd is attached. The namespaces exist, but the mounts do not yet.
    Started {
        pid: i32,
    },
    /// Prepared. Descriptors: the scratch directory, a `/proc` that shows all processes, the Landlock ruleset if one
    /// was requested, then the namespaces in the order in which to enter them.
    Ready,
    Done,
    Failed(Failure),
}

/// A setup step that failed inside the sandbox. `layer` selects the remedy shown to the operator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub layer: Layer,
    pub step: String,
    pub why: String,
}

/// Layers that are set up inside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Layer {
    UserNamespace,
    Namespaces,
    Mounts,
    Network,
    Landlock,
    Seccomp,
    Identity,
    Exec,
    /// The files or settings of a container image.
    Image,
}

/// A connected pair; both ends close on exec.
pub(crate) fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?)
}

/// Makes every later [`receive`] on `socket` fail after `timeout`.
pub(crate) fn set_timeout(socket: BorrowedFd<'_>, timeout: Duration) -> io::Result<()> {
    sockopt::set_socket_timeout(socket, sockopt::Timeout::Recv, Some(timeout))?;
    Ok(sockopt::set_socket_timeout(socket, sockopt::Timeout::Send, Some(timeout))?)
}

/// Sends one message whole.
pub(crate) fn send<M: Serialize>(socket: BorrowedFd<'_>, message: &M, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    let bytes = serde_json::to_vec(message)?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !ancillary.push(SendAncillaryMessage::ScmRights(fds)) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "too many descriptors in one message"));
    }
    loop {
        match sendmsg(socket, &[IoSlice::new(&bytes)], &mut ancillary, SendFlags::NOSIGNAL) {
            Ok(_) => return Ok(()),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Receives one message. `None`: the other side is gone.
pub(crate) fn receive<M: DeserializeOwned>(socket: BorrowedFd<'_>) -> io::Result<Option<(M, Vec<OwnedFd>)>> {
    let length = loop {
        match rustix::net::recv(socket, &mut [0_u8; 0][..], RecvFlags::PEEK | RecvFlags::TRUNC) {
            Ok((_, length)) => break length,
            Err(rustix::io::Errno::INTR) => {}
            Err(rustix::io::Errno::CONNRESET) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    };
    if length == 0 {
        return Ok(None);
    }
    let mut bytes = vec![0; length];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(socket, &mut [IoSliceMut::new(&mut bytes)], &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
    let mut fds = Vec::new();
    for message in ancillary.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            fds.extend(rights);
        }
    }
    if received.flags.contains(ReturnFlags::CTRUNC) {
        return Err(io::Error::other("control message lost its file descriptors; check the open file limit"));
    }
    Ok(Some((serde_json::from_slice(&bytes[..received.bytes])?, fds)))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn messages_carry_descriptors_and_end_with_the_peer() {
        let (here, there) = pair().unwrap();
        let file = std::fs::File::open("/dev/null").unwrap();
        send(here.as_fd(), &Answer::Started { pid: 7 }, &[file.as_fd()]).unwrap();
        let (answer, fds) = receive::<Answer>(there.as_fd()).unwrap().unwrap();
        assert!(matches!(answer, Answer::Started { pid: 7 }));
        assert_eq!(fds.len(), 1);
        drop(here);
        assert!(receive::<Answer>(there.as_fd()).unwrap().is_none());
    }

    #[test]
    fn a_silent_peer_times_out() {
        let (here, _there) = pair().unwrap();
        set_timeout(here.as_fd(), Duration::from_millis(10)).unwrap();
        assert_eq!(receive::<Answer>(here.as_fd()).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
}
