//! Asks a function's template for forks. The other side is `node/launchers/whisp_fork.py`.
//!
//! A request is one byte on the template's connection, with the descriptors of the fork. The fork sends one byte on its
//! own connection, to which the kernel adds its process ID, and then waits for `/init`. The template runs the user's
//! code, so the node reads nothing from it.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::net::UnixStream,
    },
    sync::Arc,
    time::Duration,
};

use protocol::ByteSize;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sockopt,
};
use tokio::io::Interest;
use whisp_base::task::boxed;
use whisp_sandbox::ForkHost;

use super::{
    fork_container::{ForkContainer, ForkedProcess},
    output::Output,
};
use crate::backend::{Container, ForkSource};

/// For the fork itself, and for the function's `before` hooks.
const FORK_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct ForkServer {
    pub host: Arc<ForkHost>,
    /// The template's connection.
    pub control: UnixStream,
    pub log_capacity: ByteSize,
}

impl ForkServer {
    /// Without `pipes` for stdout and stderr, the fork keeps those of the template.
    pub async fn fork_process(&self, pipes: &[BorrowedFd<'_>]) -> io::Result<ForkedProcess> {
        let permit = self.host.permit()?;
        let (connection, theirs) = UnixStream::pair()?;
        sockopt::set_socket_passcred(&connection, true)?;
        let (exit_code, exit_code_writer) = io::pipe()?;
        self.request(&[&[theirs.as_fd(), exit_code_writer.as_fd()], pipes].concat())?;
        drop((theirs, exit_code_writer));

        let pid = tokio::time::timeout(FORK_TIMEOUT, sender_of_first_byte(connection.try_clone()?)).await;
        let pid = pid.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "its process did not fork in time"))??;
        sockopt::set_socket_passcred(&connection, false)?;
        Ok(ForkedProcess { fork: permit.adopt(pid).await?, connection, exit_code })
    }

    fn request(&self, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(4))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        if !ancillary.push(SendAncillaryMessage::ScmRights(descriptors)) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "too many descriptors in fork request"));
        }
        let flags = SendFlags::NOSIGNAL | SendFlags::DONTWAIT;
        rustix::net::sendmsg(&self.control, &[IoSlice::new(b"F")], &mut ancillary, flags)?;
        Ok(())
    }
}

async fn sender_of_first_byte(socket: UnixStream) -> io::Result<i32> {
    socket.set_nonblocking(true)?;
    let socket = tokio::net::UnixStream::from_std(socket)?;
    let receive = || {
        // The space holds no descriptor beside the credentials, so the kernel closes any that are sent.
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmCredentials(1))];
        let mut ancillary = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::CMSG_CLOEXEC;
        let received = rustix::net::recvmsg(&socket, &mut [IoSliceMut::new(&mut [0])], &mut ancillary, flags)?;
        match ancillary.drain().next().filter(|_| received.bytes > 0) {
            Some(RecvAncillaryMessage::ScmCredentials(sender)) => Ok(sender.pid.as_raw_nonzero().get()),
            _ => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "its process could not fork")),
        }
    };
    socket.async_io(Interest::READABLE, receive).await
}

#[boxed]
impl ForkSource for ForkServer {
    async fn fork(&self, name: &str) -> io::Result<Box<dyn Container>> {
        let (output, writers) = Output::new(self.log_capacity)?;
        let pipes = [writers.stdout.as_fd(), writers.stderr.as_fd()];
        pipes.into_iter().try_for_each(|pipe| self.host.give_pipe(pipe))?;
        let process = self.fork_process(&pipes).await?;
        Ok(Box::new(ForkContainer::new(name.to_owned(), process, output)))
    }

    fn shared_memory(&self) -> u64 {
        self.host.shared_memory()
    }

    fn has_leftovers(&self) -> bool {
        self.host.has_leftovers()
    }

    fn has_new_files(&self) -> bool {
        self.host.has_new_files()
    }

    fn has_locks(&self) -> bool {
        self.host.has_locks()
    }
}
