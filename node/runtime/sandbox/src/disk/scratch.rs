//! The scratch space of one container, which is reserved only while the container runs.

use std::{io, os::fd::OwnedFd, sync::Arc};

use parking_lot::Mutex;
use protocol::ByteSize;
use tokio::task::spawn_blocking;

use super::{Reservation, ScratchDisks, ledger::LedgerEntry, used_bytes};

#[derive(Debug)]
pub(crate) struct Scratch {
    disks: Arc<ScratchDisks>,
    /// The root directory of its disk, or `None` if it was denied one. Closing it can unmount the disk, which blocks.
    root: Option<Arc<OwnedFd>>,
    size: Option<ByteSize>,
    state: Mutex<State>,
}

#[derive(Debug)]
enum State {
    /// Counted in the reserved bytes or, without a disk, among the denied containers.
    Running { _counted: LedgerEntry },
    /// Its files are counted in the paused bytes.
    Released { _counted: LedgerEntry },
    /// A job, which could not be replaced if it lost its reservation.
    AlwaysReserved { _counted: LedgerEntry },
}

impl Scratch {
    pub fn on_disk(disks: &Arc<ScratchDisks>, root: OwnedFd, reservation: Reservation) -> Self {
        let root = Arc::new(root);
        disks.roots.lock().push(Arc::clone(&root));
        let (size, state) = match reservation.job_size {
            Some(size) => (size, State::AlwaysReserved { _counted: reservation.bytes }),
            None => (disks.size(), State::Running { _counted: reservation.bytes }),
        };
        Self { disks: Arc::clone(disks), root: Some(root), size: Some(size), state: Mutex::new(state) }
    }

    /// For a container that keeps its files in memory because of `error`.
    pub fn denied(disks: &Arc<ScratchDisks>, error: &io::Error) -> Self {
        disks.record_denial(error);
        let state = State::Running { _counted: disks.running_denied.add(1) };
        Self { disks: Arc::clone(disks), root: None, size: None, state: Mutex::new(state) }
    }

    /// The size of its disk.
    pub fn size(&self) -> Option<ByteSize> {
        self.size
    }

    /// The root directory of its disk.
    pub fn root(&self) -> Option<&Arc<OwnedFd>> {
        self.root.as_ref()
    }

    pub fn can_release(&self) -> bool {
        matches!(*self.state.lock(), State::Running { .. })
    }

    /// Writes its dirty pages to the host's disk.
    pub async fn flush(&self) -> io::Result<()> {
        let Some(root) = self.root.clone() else { return Ok(()) };
        Ok(spawn_blocking(move || rustix::fs::syncfs(&*root)).await??)
    }

    pub fn release(&self) {
        if self.can_release() {
            let used = self.root.as_deref().map_or(0, used_bytes);
            *self.state.lock() = State::Released { _counted: self.disks.paused_bytes.add(used) };
        }
    }

    /// Undoes [`Self::release`].
    pub async fn reserve(&self) -> io::Result<()> {
        if !matches!(*self.state.lock(), State::Released { .. }) {
            return Ok(());
        }
        let running = match self.root {
            Some(_) => self.disks.reserve().await?.bytes,
            None => self.disks.running_denied.add(1),
        };
        *self.state.lock() = State::Running { _counted: running };
        Ok(())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Some(root) = &self.root {
            self.disks.roots.lock().retain(|other| !Arc::ptr_eq(other, root));
        }
    }
}
