//! The socket between the node and a container's launcher. Descriptor 3 is one end of a socket pair or, for concurrent
//! activations, a listening socket.

use std::{
    fs::{self, DirBuilder},
    io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::{
            fs::DirBuilderExt,
            net::{UnixListener, UnixStream},
        },
    },
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

/// The directory of listening sockets, accessible only to the node.
#[derive(Debug)]
pub(super) struct SocketDir {
    folder: OwnedFd,
    next: AtomicU64,
}

/// The node's end of a launcher's socket.
#[derive(Debug)]
pub(super) enum LauncherSocket {
    Pair(UnixStream),
    Listener {
        path: PathBuf,
        /// The first connection, which carries no requests. EOF on it tells the launcher that the node has exited.
        #[allow(dead_code, reason = "held for its Drop")]
        lifeline: UnixStream,
    },
}

impl SocketDir {
    /// Empties or makes the folder in `state_dir`.
    ///
    /// # Errors
    /// If that cannot be done.
    pub fn open(state_dir: &Path) -> io::Result<Self> {
        let folder = state_dir.join("doors");
        match fs::remove_dir_all(&folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        Ok(Self { folder: fs::File::open(&folder)?.into(), next: AtomicU64::new(0) })
    }

    /// Creates a listening socket. Returns the node's handle and the launcher's descriptor.
    ///
    /// # Errors
    /// If there are no descriptors, or the folder cannot be written.
    pub fn listener(&self) -> io::Result<(LauncherSocket, OwnedFd)> {
        // Address the directory by descriptor, because socket paths are limited to 107 bytes.
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let path = PathBuf::from(format!("/proc/self/fd/{}/{number}", self.folder.as_raw_fd()));
        let listener = UnixListener::bind(&path)?;
        let connected = connect(&path);
        match connected {
            Ok(lifeline) => Ok((LauncherSocket::Listener { path, lifeline }, listener.into())),
            Err(error) => {
                remove(&path);
                Err(error)
            }
        }
    }
}

impl LauncherSocket {
    /// Creates a socket pair. Returns the node's handle and the launcher's descriptor.
    ///
    /// # Errors
    /// If there are no descriptors.
    pub fn pair() -> io::Result<(Self, OwnedFd)> {
        let (ours, theirs) = UnixStream::pair()?;
        Ok((Self::Pair(ours), theirs.into()))
    }

    /// Opens a connection. For a socket pair this duplicates the descriptor, so the pair survives closes and pauses.
    ///
    /// # Errors
    /// `NotConnected` if the launcher is no longer listening.
    pub fn connect(&self) -> io::Result<UnixStream> {
        match self {
            Self::Pair(connection) => connection.try_clone(),
            Self::Listener { path, .. } => connect(path).map_err(|error| match error.kind() {
                // The socket listens before the launcher starts, so a refusal is permanent.
                io::ErrorKind::ConnectionRefused => io::Error::new(io::ErrorKind::NotConnected, error),
                _ => error,
            }),
        }
    }
}

impl Drop for LauncherSocket {
    fn drop(&mut self) {
        if let Self::Listener { path, .. } = self {
            remove(path);
        }
    }
}

/// Connects without blocking, since the backlog of a stuck launcher may be full.
fn connect(path: &Path) -> io::Result<UnixStream> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
    Ok(socket.into())
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::warn!(%error, "failed to remove launcher socket");
    }
}
