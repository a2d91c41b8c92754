//! The connection to a container's action proxy, and the reasons for losing it.

use std::os::unix::net::UnixStream;

/// A connection to a container's action proxy; not tied to a runtime, so that any worker can use it.
#[derive(Debug)]
pub enum Connection {
    Unix(UnixStream),
    Tcp(std::net::TcpStream),
}

/// Why a container gave no answer, as far as it can be told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// It was killed for want of memory.
    OutOfMemory,
    /// The process of the action ended, where OpenWhisk's runtime has a proxy that outlives it and tells.
    CommandExited,
    /// The node stopped and killed it: nobody's fault but the platform's.
    NodeStopped,
    Unexplained,
}
