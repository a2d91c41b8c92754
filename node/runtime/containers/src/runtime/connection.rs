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
    /// The container was OOM-killed.
    OutOfMemory,
    /// The action's process exited, in a runtime whose OpenWhisk proxy would survive and report that.
    CommandExited,
    /// The node killed the container at shutdown, which is a platform error.
    NodeStopped,
    Unexplained,
}
