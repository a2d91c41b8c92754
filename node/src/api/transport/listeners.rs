//! Closes the API's listening sockets and idle connections without failing a request.
//!
//! A load balancer without HTTP checks keeps sending requests to a stopping node. It can safely retry one whose
//! connection was refused, but not one that got a 503 or a reset.

use std::{io, net::TcpListener, os::fd::AsRawFd, time::Duration};

use actix_web::dev::ServerHandle;
use rustix::net::{Shutdown, shutdown};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::api::HttpMetrics;

/// Time for the last connections to finish their handshake, be accepted and send a request.
const ACCEPT_GRACE: Duration = Duration::from_millis(200);
/// Time for requests in progress to get past admission, which includes receiving their bodies.
const REQUEST_GRACE: Duration = Duration::from_secs(5);
/// How often the open connections are counted. Also the time for actix's accept thread to pause.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Controls a server's listening sockets, which stay open for as long as this value exists.
pub struct Listeners {
    pub(crate) server: ServerHandle,
    /// Duplicates of the server's descriptors.
    pub(crate) sockets: Vec<TcpListener>,
    /// Set to close each connection as soon as it has no request in progress.
    pub(crate) closing: watch::Sender<bool>,
    pub(crate) metrics: HttpMetrics,
}

impl Listeners {
    /// Refuses new connections, and waits up to [`REQUEST_GRACE`] for the open ones to end. Unlike stopping the
    /// server, this never aborts a request, however long it takes.
    pub async fn close(&self) {
        // Closing a socket resets the connections in its accept queue, so empty the queue first. A client whose SYN is
        // dropped sends it again and is then refused.
        if let Err(error) = self.sockets.iter().try_for_each(drop_syn_packets) {
            tracing::warn!(%error, "failed to hold back new connections; some may be reset");
        }
        sleep(ACCEPT_GRACE).await;
        // Otherwise the accept thread would log errors for the closed sockets.
        self.server.pause().await;
        sleep(POLL_INTERVAL).await;
        for socket in &self.sockets {
            if let Err(error) = shutdown(socket, Shutdown::Both) {
                tracing::warn!(%error, "failed to close the API's listening socket");
            }
        }
        self.closing.send_replace(true);
        let all_closed = async {
            while self.metrics.open_connections() > 0 {
                sleep(POLL_INTERVAL).await;
            }
        };
        // The connections that remain are waiting for activations, or belong to slow clients.
        let _ = timeout(REQUEST_GRACE, all_closed).await;
    }
}

/// Makes `socket` ignore connection requests. Handshakes in progress still complete.
fn drop_syn_packets(socket: &TcpListener) -> io::Result<()> {
    use libc::{BPF_ABS, BPF_B, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_RET, sock_filter, sock_fprog};
    /// The offset of the flags in the TCP header, where the packet begins for a TCP socket's filter.
    const FLAGS: u32 = 13;
    const SYN: u32 = 0x02;
    let instruction = |code: u32, jf: u8, k: u32| sock_filter { code: code as u16, jt: 0, jf, k };
    let mut instructions = [
        instruction(BPF_LD | BPF_B | BPF_ABS, 0, FLAGS),
        instruction(BPF_JMP | BPF_JSET | BPF_K, 1, SYN),
        // The result is the number of bytes to keep.
        instruction(BPF_RET | BPF_K, 0, 0),
        instruction(BPF_RET | BPF_K, 0, u32::MAX),
    ];
    let program = sock_fprog { len: instructions.len() as u16, filter: instructions.as_mut_ptr() };
    let (value, length) = ((&raw const program).cast(), size_of::<sock_fprog>() as libc::socklen_t);
    // SAFETY: `value` points to a `sock_fprog` of `length` bytes. It and its instructions outlive the call, which
    // copies them.
    match unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, value, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::TcpStream,
    };

    use super::*;

    #[test]
    fn the_filter_holds_back_new_connections_and_spares_queued_ones() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut queued = TcpStream::connect(address).unwrap();
        match drop_syn_packets(&listener) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return whisp_testkit::skip("this kernel filters TCP sockets only with CAP_NET_ADMIN");
            }
            outcome => outcome.unwrap(),
        }
        let held_back = TcpStream::connect_timeout(&address, Duration::from_millis(100));
        assert_eq!(held_back.unwrap_err().kind(), io::ErrorKind::TimedOut);

        let (mut accepted, _) = listener.accept().unwrap();
        shutdown(&listener, Shutdown::Both).unwrap();
        assert_eq!(TcpStream::connect(address).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        queued.write_all(b"x").unwrap();
        let mut received = [0];
        accepted.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"x");
    }
}
