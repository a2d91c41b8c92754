//! Limits, pauses and kills each fork of a sandbox's payload on its own. The forks share everything else of the sandbox.
//!
//! The payload is then a *template*. Its cgroup keeps the pages that it has loaded, and each fork's cgroup gets the rest
//! of the memory limit. Without a memory cgroup, the node polls each fork's resident memory, which includes those pages.

use std::{
    io,
    net::IpAddr,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::process::{Gid, Pid, Signal, Uid, kill_process_group, pidfd_send_signal};
use tokio::task::{JoinHandle, spawn_blocking};

use super::{
    ForkSockets, Kind, PayloadExit, Sandbox,
    fork_files::SharedFiles,
    pause::{Usage, measure_paused, signal_all},
};
use crate::{
    cgroup::Cgroup,
    gauges::ResourceGauges,
    host::Shared,
    prepared::{ended_within, pidfd_of},
    spec::User,
    termination::{Termination, parent_if_alive},
    watch::{Watched, descendants},
};

/// What the template may allocate beyond the memory that it has after loading.
const TEMPLATE_SLACK: u64 = 8 << 20;
/// The pages that a fork and its template copy before the fork has its own cgroup.
const COPIED_PAGES: u64 = 4 << 20;
/// A fork's page tables take less than the shared memory divided by this.
const PAGE_TABLE_DIVISOR: u64 = 256;
/// A fork needs at least this much memory of its own.
const MIN_OWN_MEMORY: u64 = 16 << 20;
/// Ended forks may leave files up to the memory limit or the free scratch space, divided by this.
const LEFTOVER_DIVISOR: u64 = 8;
/// The longest wait for the processes of a killed fork.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The resources of a sandbox whose payload forks. It must not outlive the sandbox.
#[derive(Debug)]
pub struct ForkHost {
    shared: Arc<Shared>,
    slot: u64,
    cgroup: Cgroup,
    /// The sandbox's [`Sandbox::source_address`].
    address: Option<IpAddr>,
    /// The processes from which the forks descend.
    roots: Vec<i32>,
    /// The user to give the forks' pipes, unless it is the node's.
    owner: Option<User>,
    files: SharedFiles,
    watched: Weak<Watched>,
    memory: u64,
    cpu_shares: Option<u32>,
    /// 0 without a memory cgroup.
    shared_memory: u64,
    /// What each fork adds to the template's cgroup.
    overhead: u64,
    /// A pidfd of the forks' parent, once it has forked.
    template: Mutex<Option<OwnedFd>>,
    /// The forks that exist or are about to.
    permits: Mutex<u64>,
    next_fork: AtomicU64,
    /// The bytes of the files that ended forks have left in memory.
    leftovers: AtomicU64,
}

/// Room for one more fork in the template's own memory limit.
#[derive(Debug)]
pub struct ForkPermit(Arc<ForkHost>);

/// One fork and the processes that it starts. Dropping it kills them.
#[derive(Debug)]
pub struct Fork {
    permit: ForkPermit,
    processes: ForkProcesses,
    watched: Option<Arc<Watched>>,
    is_removed: bool,
}

#[derive(Debug, Clone)]
pub(super) struct ForkProcesses {
    pub pid: i32,
    pidfd: Arc<OwnedFd>,
    cgroup: Cgroup,
}

impl Sandbox {
    /// Lowers the memory limit of the idle payload to what it uses, so that its forks can have the rest.
    ///
    /// # Errors
    /// Without a sandbox, or if too little memory remains. The payload keeps its limit.
    pub async fn host_forks(&mut self) -> io::Result<Arc<ForkHost>> {
        let Some(Kind::Prepared(sandbox)) = &self.kind else { return Err(io::ErrorKind::Unsupported.into()) };
        let (cgroup, memory) = (sandbox.cgroup.clone(), self.memory);
        let (shared_memory, overhead) = if self.shared.cgroups.limits_memory() {
            // The kernel cannot drop dirty pages.
            self.flush_scratch().await?;
            let cgroup = cgroup.clone();
            let used = spawn_blocking(move || cgroup.trim_cache(memory)).await??;
            (used + TEMPLATE_SLACK, COPIED_PAGES + used / PAGE_TABLE_DIVISOR)
        } else {
            (0, 0)
        };
        if shared_memory + overhead + MIN_OWN_MEMORY > memory {
            let (used, limit) = ((shared_memory + overhead) >> 20, memory >> 20);
            return Err(io::Error::other(format!(
                "its forks would share {used} of their {limit} MB; raise its memory"
            )));
        }
        let host = Arc::new(ForkHost {
            shared: Arc::clone(&self.shared),
            slot: sandbox.slot,
            cgroup,
            address: self.source_address(),
            roots: self.root_processes(),
            owner: self.shared.privileges.switches_user().then_some(sandbox.user()),
            files: SharedFiles::new(self.gauges().scratch, sandbox.pid, &self.root_processes()),
            watched: self.watched.as_ref().map_or_else(Weak::new, Arc::downgrade),
            memory,
            cpu_shares: self.cpu_shares,
            shared_memory,
            overhead,
            template: Mutex::default(),
            permits: Mutex::default(),
            next_fork: AtomicU64::default(),
            leftovers: AtomicU64::default(),
        });
        self.forks = Arc::downgrade(&host);
        Ok(host)
    }
}

impl ForkHost {
    /// The part of each fork's memory limit that all forks have in common.
    pub fn shared_memory(&self) -> u64 {
        self.shared_memory
    }

    /// Whether ended forks have left so much that the sandbox must go. No fork's limit covers their files in memory.
    pub fn has_leftovers(&self) -> bool {
        self.leftovers.load(Ordering::Relaxed) > self.memory / LEFTOVER_DIVISOR
            || self.files.exceed_fraction(LEFTOVER_DIVISOR)
    }

    /// Whether the forks have any files that the top level did not leave.
    pub fn has_new_files(&self) -> bool {
        self.files.have_grown()
    }

    /// Whether the forks share a lock, which one that dies may still hold.
    pub fn has_locks(&self) -> bool {
        self.files.has_locks
    }

    /// Take a permit before asking the template to fork.
    ///
    /// # Errors
    /// If the template has outgrown its memory.
    pub fn permit(self: &Arc<Self>) -> io::Result<ForkPermit> {
        let mut permits = self.permits.lock();
        self.limit_template(*permits + 1)?;
        *permits += 1;
        Ok(ForkPermit(Arc::clone(self)))
    }

    /// Gives the payload its whole limit again, after its first fork has failed.
    ///
    /// # Errors
    /// If the limit cannot be written.
    pub fn restore_limit(&self) -> io::Result<()> {
        if self.shared.cgroups.limits_memory() { self.cgroup.resize(self.memory) } else { Ok(()) }
    }

    /// Lets the sandbox's user open `pipe` by name, as `/dev/stdout`.
    ///
    /// # Errors
    /// If its owner cannot be changed.
    pub fn give_pipe(&self, pipe: BorrowedFd<'_>) -> io::Result<()> {
        let Some(User { uid, gid }) = self.owner else { return Ok(()) };
        Ok(rustix::fs::fchown(pipe, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?)
    }

    /// Suspends or resumes the template, and none of its forks.
    pub(super) fn stop_template(&self, is_stopped: bool) -> io::Result<()> {
        let signal = if is_stopped { Signal::STOP } else { Signal::CONT };
        match self.template.lock().as_ref().map(|pidfd| pidfd_send_signal(pidfd, signal)) {
            // Forks can outlive their template.
            None | Some(Ok(()) | Err(rustix::io::Errno::SRCH)) => Ok(()),
            Some(Err(error)) => Err(error.into()),
        }
    }

    fn limit_template(&self, forks: u64) -> io::Result<()> {
        if let Some(watched) = self.watched.upgrade() {
            // This poll sees the whole sandbox, and so also the processes that have left a fork's tree.
            watched.limit.store(self.memory * (forks + 1), Ordering::Relaxed);
            return Ok(());
        }
        self.cgroup.resize(self.shared_memory + self.overhead * forks)
    }

    /// What a fork's limit covers outside its own cgroup.
    fn base_memory(&self) -> u64 {
        self.shared_memory + self.overhead
    }

    /// Blocks.
    fn separate(&self, pid: i32) -> io::Result<ForkProcesses> {
        let pidfd = Arc::new(pidfd_of(pid)?);
        // An ID can pass to another process, and init must stay where it is.
        let parent = parent_if_alive(pid).filter(|parent| self.is_template(*parent));
        let parent = parent.ok_or_else(|| io::Error::other("the new process is no child of the template"))?;
        if let template @ None = &mut *self.template.lock() {
            *template = Some(pidfd_of(parent)?);
        }
        let name = format!("s{}f{}", self.slot, self.next_fork.fetch_add(1, Ordering::Relaxed));
        let cgroup = self.shared.cgroups.create(&name)?;
        let moved = cgroup.limit(self.memory - self.base_memory(), self.cpu_shares).and_then(|()| cgroup.add(pid));
        let processes = ForkProcesses { pid, pidfd, cgroup };
        moved.inspect_err(|_| _ = processes.remove())?;
        Ok(processes)
    }

    /// The template has joined the sandbox, or is a child of its init.
    fn is_template(&self, pid: i32) -> bool {
        match self.roots[..] {
            [init] => parent_if_alive(pid) == Some(init),
            _ => self.roots.last() == Some(&pid),
        }
    }
}

impl ForkPermit {
    /// Applies a fork's limits to the process `pid`. That ID must come from the kernel, and not from the payload.
    ///
    /// # Errors
    /// If the process is gone or is no fork, or its cgroups cannot be created.
    pub async fn adopt(self, pid: i32) -> io::Result<Fork> {
        spawn_blocking(move || {
            let processes = self.0.separate(pid)?;
            let mut fork = Fork { permit: self, processes, watched: None, is_removed: false };
            let ForkHost { shared, memory, .. } = &*fork.permit.0;
            if !shared.cgroups.limits_memory() {
                let watched = Arc::new(Watched::new(pid, fork.processes.pidfd.try_clone()?, None, *memory));
                shared.watch.add(&watched);
                fork.watched = Some(watched);
            }
            Ok(fork)
        })
        .await?
    }
}

impl Drop for ForkPermit {
    fn drop(&mut self) {
        let mut permits = self.0.permits.lock();
        *permits -= 1;
        // This fails while a killed fork still has its pages. The next permit sets the limit again.
        let _ = self.0.limit_template(*permits);
    }
}

impl Fork {
    /// Its ID on the host.
    pub fn pid(&self) -> i32 {
        self.processes.pid
    }

    /// `None` if the sandbox has no address of its own.
    pub fn sockets(&self) -> Option<ForkSockets> {
        Some(ForkSockets { address: self.permit.0.address?, processes: self.processes.clone() })
    }

    /// Only one task may wait for it.
    pub fn exit(&self) -> PayloadExit {
        PayloadExit::sharing(&self.processes.pidfd)
    }

    pub fn has_exited(&self) -> bool {
        ended_within(&self.processes.pidfd, Duration::ZERO)
    }

    /// Whether any of its processes has been killed for exceeding the memory limit.
    pub fn killed_for_memory(&self) -> bool {
        let is_killed = |watched: &Arc<Watched>| watched.killed.load(Ordering::Acquire);
        self.watched.as_ref().is_some_and(is_killed) || self.processes.cgroup.killed_for_memory()
    }

    pub fn gauges(&self) -> ResourceGauges {
        let host = &self.permit.0;
        ResourceGauges {
            counters: self.processes.cgroup.counters(),
            roots: vec![self.processes.pid],
            scratch: host.files.scratch.clone(),
            watched: self.watched.as_ref().map_or_else(Weak::new, Arc::downgrade),
            memory_limit: host.memory,
            base_memory: host.base_memory(),
            sandbox_roots: Some(host.roots.clone()),
        }
    }

    /// Suspends or resumes its processes.
    ///
    /// # Errors
    /// If they do not follow within 2 s.
    pub async fn set_frozen(&self, is_frozen: bool) -> io::Result<()> {
        let processes = self.processes.clone();
        spawn_blocking(move || match &processes.cgroup {
            cgroup if cgroup.can_freeze() => cgroup.freeze(is_frozen),
            _ => signal_all(|| processes.list(), if is_frozen { libc::SIGSTOP } else { libc::SIGCONT }),
        })
        .await?
    }

    /// As [`Sandbox::usage`], with the shared memory.
    ///
    /// # Errors
    /// As [`Sandbox::usage`].
    pub async fn usage(&self) -> io::Result<Usage> {
        let host = &self.permit.0;
        let own = measure_paused(&host.shared, &self.processes.cgroup, None).await?;
        Ok(Usage { memory: own.memory + host.base_memory(), ..own })
    }

    /// As [`Sandbox::set_memory_limit`]. `bytes` include the shared memory.
    ///
    /// # Errors
    /// As [`Sandbox::set_memory_limit`].
    pub fn set_memory_limit(&self, bytes: u64) -> io::Result<()> {
        self.processes.cgroup.resize(bytes.saturating_sub(self.permit.0.base_memory()))?;
        if self.killed_for_memory() { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(()) }
    }

    /// As [`Sandbox::terminate`].
    pub async fn terminate(&self, signal: i32) {
        if !self.has_exited() {
            Termination::of_tree(self.processes.pid, signal).run().await;
        }
    }

    /// Kills its processes, and waits until they are gone.
    pub async fn destroy(mut self) {
        // This fails only while the runtime shuts down, which kills the sandbox anyway.
        let _ = self.begin_removal().await;
    }

    fn begin_removal(&mut self) -> JoinHandle<()> {
        self.is_removed = true;
        let (host, processes) = (Arc::clone(&self.permit.0), self.processes.clone());
        let shared = Arc::clone(&host.shared);
        let remove = move || _ = host.leftovers.fetch_add(processes.remove(), Ordering::Relaxed);
        shared.removals.spawn_blocking_on(remove, &shared.runtime)
    }
}

impl Drop for Fork {
    fn drop(&mut self) {
        if !self.is_removed {
            self.begin_removal();
        }
    }
}

impl ForkProcesses {
    pub fn list(&self) -> Vec<i32> {
        let tree = || if ended_within(&self.pidfd, Duration::ZERO) { Vec::new() } else { descendants(self.pid) };
        self.cgroup.counters().processes().unwrap_or_else(tree)
    }

    /// Kills the processes and removes their cgroups. Returns the size of the files that they leave in memory. Blocks.
    fn remove(&self) -> u64 {
        let counters = self.cgroup.counters();
        if counters.processes().is_some() {
            self.cgroup.kill();
        } else {
            // Each call fails only if nothing is left to kill. The process group has the orphans of a crashed fork.
            let _ = signal_all(|| self.list(), libc::SIGKILL);
            let _ = Pid::from_raw(self.pid).map(|group| kill_process_group(group, Signal::KILL));
        }
        let _ = pidfd_send_signal(self.pidfd.as_fd(), Signal::KILL);
        let deadline = Instant::now() + EXIT_TIMEOUT;
        ended_within(&self.pidfd, EXIT_TIMEOUT);
        while !self.list().is_empty() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
        // The kernel may free the other pages of a killed process only after it has left its cgroup.
        let leftovers = counters.files_in_memory().unwrap_or(0);
        self.cgroup.remove();
        leftovers
    }
}
