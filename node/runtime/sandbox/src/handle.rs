//! The process backend's handle to one container's sandbox.

mod fork_files;
mod fork_sockets;
mod forks;
mod observe;
mod pause;

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    os::fd::{AsFd, OwnedFd},
    path::{Path, PathBuf},
    sync::{Arc, Weak, atomic::Ordering},
};

use base64::Engine;
use tokio::task::spawn_blocking;

pub use self::{
    fork_sockets::ForkSockets,
    forks::{Fork, ForkHost, ForkPermit},
    observe::PayloadExit,
    pause::Usage,
};
use crate::{
    connectivity::InnerPolicy,
    control::Order,
    disk::Reservation,
    dns,
    host::Shared,
    image::{ImageProcess, ImageSetup, ImageStartError},
    listeners::listeners_of,
    mounts::{self, CodeMount, Content, FolderMount, Mounted},
    plain::Plain,
    prepared::{JoinFds, PreparedSandbox},
    proxy::{Client, ProxyRelay},
    seccomp,
    spawn_options::SpawnOptions,
    spec::{Join, JoinSteps, PIDS_LIMIT, Payload, SandboxError, SandboxSpec, WORK_DIR, open_file_limit},
    termination::Termination,
    watch::Watched,
};

/// A container's sandbox. Dropping it kills everything inside at once and removes it in the background.
#[derive(Debug)]
pub struct Sandbox {
    shared: Arc<Shared>,
    /// `None` only while it is being dropped.
    kind: Option<Kind>,
    watched: Option<Arc<Watched>>,
    memory: u64,
    cpu_shares: Option<u32>,
    /// Set while the payload is a template.
    forks: Weak<ForkHost>,
    work_dir: PathBuf,
    used: bool,
    /// The process that has entered from a zygote.
    joined: Option<i32>,
    /// A pidfd of that process.
    joined_exit: Option<PayloadExit>,
}

#[derive(Debug)]
enum Kind {
    Prepared(PreparedSandbox),
    Plain(Plain),
}

impl Sandbox {
    pub(crate) fn adopting(shared: Arc<Shared>, sandbox: PreparedSandbox, spec: &SandboxSpec) -> Self {
        Self {
            shared,
            kind: Some(Kind::Prepared(sandbox)),
            watched: None,
            memory: spec.memory.bytes(),
            cpu_shares: spec.cpu_shares,
            forks: Weak::new(),
            work_dir: PathBuf::from(WORK_DIR),
            used: false,
            joined: None,
            joined_exit: None,
        }
    }

    pub(crate) fn plain(shared: Arc<Shared>, plain: Plain) -> Self {
        let (memory, work_dir) = (plain.memory(), plain.folder().to_owned());
        let kind = Some(Kind::Plain(plain));
        Self {
            shared,
            kind,
            watched: None,
            memory,
            cpu_shares: None,
            forks: Weak::new(),
            work_dir,
            used: false,
            joined: None,
            joined_exit: None,
        }
    }

    /// Applies the container's name and limits. Blocking; called once, before the sandbox is handed out.
    pub(crate) fn adopt(
        mut self,
        spec: &SandboxSpec,
        reservation: Option<io::Result<Reservation>>,
    ) -> Result<Self, SandboxError> {
        if let Some(Kind::Prepared(sandbox)) = &mut self.kind {
            sandbox.adopt(spec, reservation, &self.shared)?;
            let scratch = sandbox.inside().scratch.clone();
            if sandbox.scratch.as_ref().is_some_and(|scratch| scratch.root().is_some()) {
                sandbox.inside().scratch = None;
            }
            if !self.shared.cgroups.limits_memory()
                && let (Some(scratch), Some(processes)) = (scratch, &sandbox.inside().processes)
            {
                let failed = || SandboxError::step("monitor memory usage");
                let processes = processes.try_clone().map_err(failed())?;
                let (root, pidfd) = (sandbox.pid, sandbox.pidfd.try_clone().map_err(failed())?);
                self.watch(root, pidfd, Some((scratch, processes)));
            }
        }
        Ok(self)
    }

    fn watch(&mut self, root: i32, pidfd: OwnedFd, inside: Option<(Arc<OwnedFd>, OwnedFd)>) {
        let watched = Arc::new(Watched::new(root, pidfd, inside, self.memory));
        self.shared.watch.add(&watched);
        self.watched = Some(watched);
    }

    /// The source address of the container's connections to the host, if no other container shares it.
    pub fn source_address(&self) -> Option<std::net::IpAddr> {
        let Some(Kind::Prepared(sandbox)) = &self.kind else { return None };
        sandbox.plug.address.map(Into::into)
    }

    /// The processes from which all others in the container descend, by their IDs on the host.
    pub fn root_processes(&self) -> Vec<i32> {
        match &self.kind {
            Some(Kind::Prepared(sandbox)) => [sandbox.pid].into_iter().chain(self.joined).collect(),
            Some(Kind::Plain(plain)) => Vec::from_iter(plain.process().map(|(pid, _)| pid)),
            None => Vec::new(),
        }
    }

    /// The container's own folder as its processes see it: writable, empty at first, their working directory.
    pub fn work_dir(&self) -> &Path {
        &self.work_dir
    }

    /// The default `TMPDIR`, as the container's processes see it.
    pub fn temp_dir(&self) -> PathBuf {
        match &self.kind {
            Some(Kind::Plain(plain)) => plain.temporary(),
            _ => PathBuf::from("/tmp"),
        }
    }

    /// Mounts host directories at [`CODE_DIR`](crate::CODE_DIR). A sandbox takes one such mount, and it must be made
    /// before any untrusted code has run there, because the mount point is in a directory that payloads can change.
    ///
    /// # Errors
    /// Without a sandbox, on a second call, or if mounting fails. The sandbox remains usable without the mount.
    pub async fn mount_code(&mut self, mount: CodeMount) -> Result<Mounted, SandboxError> {
        self.mount(Content::Code(mount), "mount the action's code").await
    }

    /// Mounts `folders` in [`FOLDERS_DIR`](crate::FOLDERS_DIR). Call it once, before [`Sandbox::mount_code`].
    ///
    /// # Errors
    /// Without a sandbox, or if mounting fails.
    pub async fn mount_folders(&mut self, folders: Vec<FolderMount>) -> Result<(), SandboxError> {
        self.mount(Content::Folders(folders), "mount the host's folders").await.map(drop)
    }

    async fn mount(&mut self, content: Content, step: &'static str) -> Result<Mounted, SandboxError> {
        let failed = || SandboxError::step(step);
        let Some(Kind::Prepared(sandbox)) = &mut self.kind else {
            return Err(failed()(io::ErrorKind::Unsupported.into()));
        };
        let namespace = sandbox.inside().mounts.take().ok_or(SandboxError::InUse)?;
        if matches!(content, Content::Folders(_)) {
            sandbox.inside().mounts = Some(namespace.try_clone().map_err(failed())?);
        }
        let user = self.shared.privileges.switches_user().then_some(sandbox.user());
        let program = self.shared.config.init_program.clone();
        let request = mounts::Request { content, user, user_namespace: !self.shared.as_root };
        let mounted = spawn_blocking(move || mounts::mount_into(&program, namespace.as_fd(), &request)).await;
        mounted.map_err(io::Error::other).flatten().map_err(failed())
    }

    /// Makes later calls of [`Sandbox::mount_code`] fail, and releases the descriptor that they would need.
    pub fn seal_mounts(&mut self) {
        if let Some(Kind::Prepared(sandbox)) = &mut self.kind {
            sandbox.inside().mounts = None;
        }
    }

    /// The exit code of a spawned payload, once [`Sandbox::exited`] has returned. `None` if init was killed.
    pub fn exit_code(&self) -> Option<i32> {
        match self.kind.as_ref()? {
            Kind::Prepared(sandbox) => sandbox.exit_code(),
            Kind::Plain(plain) => plain.exit_code(),
        }
    }

    /// Starts the payload; returns when its program runs. A sandbox takes one payload or one join.
    ///
    /// # Errors
    /// If the payload cannot be executed. The sandbox is then unusable.
    pub async fn spawn(&mut self, payload: Payload) -> Result<(), SandboxError> {
        self.spawn_with(payload, SpawnOptions::default()).await
    }

    /// As [`Sandbox::spawn`], with `options`.
    pub async fn spawn_with(&mut self, mut payload: Payload, options: SpawnOptions) -> Result<(), SandboxError> {
        for (name, value) in self.variables() {
            if !payload.env.iter().any(|(other, _)| *other == name) {
                payload.env.push((name, value));
            }
        }
        self.start(payload, None, options).await
    }

    /// Like [`Sandbox::spawn`], with the mounted [`CodeMount::Image`] as the root. The program is searched on the
    /// payload's `PATH`, and only `HOME` is added to its environment.
    ///
    /// # Errors
    /// If the image cannot be entered or its program cannot be executed. The sandbox is then unusable.
    pub async fn spawn_in_image(&mut self, payload: Payload, process: ImageProcess) -> Result<(), ImageStartError> {
        let refused = |why: &str| Err(SandboxError::step("start an image")(io::Error::other(why.to_owned())).into());
        if !matches!(self.kind, Some(Kind::Prepared(_))) {
            return refused("the sandbox is disabled");
        }
        // An image could name `/proc/self/exe` as its program, and so obtain the node's binary on a writable mount.
        if !self.shared.landlock && !self.shared.privileges.switches_user() {
            return refused("a node that shares its user with actions needs Landlock");
        }
        let has_cgroup = self.shared.cgroups.limits_memory();
        Ok(self.start(payload, Some(ImageSetup { process, has_cgroup }), SpawnOptions::default()).await?)
    }

    /// A new, non-blocking TCP socket in the network namespace of a running sandbox. Connecting it to loopback reaches
    /// the payload and nothing else, however the sandbox is connected to the host.
    ///
    /// # Errors
    /// [`SandboxError::Gone`] if the payload has exited.
    pub async fn tcp_socket(&self) -> Result<OwnedFd, SandboxError> {
        self.socket(Order::Socket).await
    }

    /// As [`Self::tcp_socket`], for IPv6.
    pub async fn tcp_socket_v6(&self) -> Result<OwnedFd, SandboxError> {
        self.socket(Order::SocketV6).await
    }

    /// Starts a relay to the operator's proxy on the sandbox's loopback interface. `None` if there is no proxy.
    #[whisp_base::task::boxed]
    pub async fn proxy_relay(&self) -> Result<Option<ProxyRelay>, SandboxError> {
        let Some(relays) = self.shared.network.proxy_relays.clone() else { return Ok(None) };
        let client = match &self.kind {
            Some(Kind::Prepared(sandbox)) if self.has_own_network() => Client::confined(relays, sandbox.channel()),
            _ => Client::unconfined(Arc::clone(&relays.proxy)),
        };
        ProxyRelay::for_sandbox(client).await.map(Some).map_err(SandboxError::step("start the relay to the proxy"))
    }

    /// Where the payload listens. Empty if the sandbox shares the host's network.
    pub async fn listeners(&self) -> Vec<SocketAddr> {
        let pid = match &self.kind {
            Some(Kind::Prepared(sandbox)) if self.has_own_network() && self.is_alive() => sandbox.pid,
            _ => return Vec::new(),
        };
        let mut relays = vec![SocketAddr::V4(dns::RELAY)];
        for port in self.shared.network.loopback_ports() {
            relays.push((Ipv4Addr::LOCALHOST, port).into());
        }
        let mut listeners = spawn_blocking(move || listeners_of(pid)).await.unwrap_or_default();
        listeners.retain(|listener| !relays.contains(listener));
        listeners
    }

    async fn socket(&self, order: Order) -> Result<OwnedFd, SandboxError> {
        let failed = || SandboxError::step("create a socket in the sandbox");
        let Some(Kind::Prepared(sandbox)) = &self.kind else { return Err(failed()(io::ErrorKind::Unsupported.into())) };
        let channel = sandbox.channel();
        let reply = spawn_blocking(move || channel.request(&order, &[])).await;
        let mut sockets = reply.map_err(|error| failed()(io::Error::other(error)))??;
        sockets.pop().ok_or_else(|| failed()(io::ErrorKind::InvalidData.into()))
    }

    async fn start(
        &mut self,
        payload: Payload,
        image: Option<ImageSetup>,
        options: SpawnOptions,
    ) -> Result<(), SandboxError> {
        self.take_use()?;
        let folder = self.work_dir.to_string_lossy().into_owned();
        match self.kind.as_mut() {
            Some(Kind::Prepared(sandbox)) => {
                let channel = sandbox.channel();
                let (argv, env) = (payload.argv, payload.env);
                let order = Order::Exec {
                    argv,
                    env,
                    nproc: PIDS_LIMIT,
                    nofile: open_file_limit(),
                    image,
                    options: Box::new(options),
                };
                let fds = [payload.stdin, payload.stdout, payload.stderr, payload.connection];
                let give = move || channel.send(&order, &fds.each_ref().map(|fd| fd.as_fd()));
                spawn_blocking(give)
                    .await
                    .map_err(|error| SandboxError::step("start the payload")(io::Error::other(error)))??;
                sandbox.inside().join_fds = None;
                sandbox.inside().processes = None;
                Ok(())
            }
            Some(Kind::Plain(plain)) => {
                options.create_links().map_err(SandboxError::step("create links"))?;
                plain.spawn(payload, &options.work_dir.unwrap_or(folder))?;
                self.watch_plain()
            }
            None => Err(SandboxError::Gone),
        }
    }

    /// What a process forked by a zygote needs to enter. A sandbox takes one payload or one join.
    ///
    /// # Errors
    /// If PID 1 is dead.
    pub async fn join(&mut self) -> Result<Join, SandboxError> {
        self.take_use()?;
        let env = self.variables();
        let mut join = Join {
            steps: JoinSteps {
                cgroups: Vec::new(),
                namespaces: Vec::new(),
                work_dir: self.work_dir.clone(),
                nofile: open_file_limit(),
                nproc: None,
                user: None,
                drop_privileges: false,
                ruleset: None,
                seccomp: None,
                env,
            },
            fds: Vec::new(),
        };
        let failed = || SandboxError::step("prepare a join");
        let number = |join: &mut Join, fd: OwnedFd| {
            join.fds.push(fd);
            join.fds.len() - 1
        };
        match self.kind.as_mut() {
            Some(Kind::Prepared(sandbox)) => {
                for file in sandbox.cgroup.procs_files().map_err(failed())? {
                    let index = number(&mut join, file);
                    join.steps.cgroups.push(index);
                }
                let Some(JoinFds { ruleset, namespaces }) = sandbox.inside().join_fds.take() else {
                    return Err(SandboxError::InUse);
                };
                for namespace in namespaces {
                    let index = number(&mut join, namespace);
                    join.steps.namespaces.push(index);
                }
                join.steps.ruleset = ruleset.map(|ruleset| number(&mut join, ruleset));
                join.steps.seccomp = Some(base64::engine::general_purpose::STANDARD.encode(seccomp::program_bytes()));
                join.steps.nproc = Some(PIDS_LIMIT);
                join.steps.user = self.shared.privileges.switches_user().then_some(sandbox.user());
                join.steps.drop_privileges = true;
                let channel = sandbox.channel();
                let give = move || channel.send(&Order::AwaitJoin, &[]);
                spawn_blocking(give).await.map_err(|error| failed()(io::Error::other(error)))??;
            }
            Some(Kind::Plain(plain)) => {
                for file in plain.cgroup().procs_files().map_err(failed())? {
                    let index = number(&mut join, file);
                    join.steps.cgroups.push(index);
                }
            }
            None => return Err(SandboxError::Gone),
        }
        Ok(join)
    }

    /// Records that process `pid` has joined. With sandboxing disabled, `pid` leads its own process group and is
    /// the only way to identify the container's processes.
    ///
    /// # Errors
    /// If there is no such process any more.
    pub fn joined(&mut self, pid: i32) -> Result<(), SandboxError> {
        self.joined = Some(pid);
        // A process that is gone already shows as a closed connection.
        self.joined_exit = crate::prepared::pidfd_of(pid).ok().map(PayloadExit::new);
        if let Some(Kind::Plain(plain)) = self.kind.as_mut() {
            plain.joined(pid)?;
            self.watch_plain()?;
        }
        Ok(())
    }

    /// Waits until the container's first process has ended, by itself or killed. Cancel safe. Needs a tokio runtime.
    ///
    /// In a sandbox this is init, which exits with the payload it spawned. A joined process is not a child of init:
    /// its exit shows as a closed connection, and init keeps running.
    pub async fn exited(&self) {
        let Some(pidfd) = self.pidfd().and_then(|fd| fd.try_clone().ok()) else {
            // Without a sandbox there is no process before the payload.
            return std::future::pending().await;
        };
        PayloadExit::new(pidfd).wait().await;
    }

    /// Whether the spawned payload or, after a join, any process other than init is still running.
    pub fn is_alive(&self) -> bool {
        if let Some(Kind::Prepared(sandbox)) = &self.kind
            && self.joined.is_some()
            && sandbox.processes().is_some_and(|count| count < 2)
        {
            // Only PID 1 is left.
            return false;
        }
        self.pidfd().is_some_and(|pidfd| !crate::prepared::ended_within(pidfd, std::time::Duration::ZERO))
    }

    /// Whether its loopback interface is its own instead of the host's.
    pub fn has_own_network(&self) -> bool {
        matches!(self.kind, Some(Kind::Prepared(_))) && self.shared.network.inner_policy() != InnerPolicy::Host
    }

    /// The host's ID of the live process from which all others descend.
    pub fn root_pid(&self) -> Option<i32> {
        let pid = match self.kind.as_ref()? {
            Kind::Prepared(sandbox) => sandbox.pid,
            Kind::Plain(plain) => plain.process()?.0,
        };
        self.is_alive().then_some(pid)
    }

    /// Sends `signal` to the payload and to the processes that it leaves behind. Returns when all have exited.
    pub async fn terminate(&self, signal: i32) {
        let Some(root) = self.root_pid() else { return };
        let Some(Kind::Prepared(sandbox)) = &self.kind else { return Termination::of_tree(root, signal).run().await };
        let channel = sandbox.channel();
        // This fails only if init has exited.
        let _ = spawn_blocking(move || channel.send(&Order::AwaitAll, &[])).await;
        let joined = self.joined.filter(|_| !self.has_payload_exited());
        tokio::select! {
            () = Termination::below_init(root, joined, signal).run() => {}
            () = self.exited() => {}
        }
    }

    /// Sends SIGKILL to all processes.
    pub fn kill(&self) {
        match &self.kind {
            Some(Kind::Prepared(sandbox)) => sandbox.kill(),
            Some(Kind::Plain(plain)) => plain.kill(),
            None => {}
        }
    }

    /// Whether any process has been killed for exceeding the memory limit. Does not wait.
    pub fn killed_for_memory(&self) -> bool {
        self.watched.as_ref().is_some_and(|watched| watched.killed.load(Ordering::Acquire))
            || self.cgroup().is_some_and(crate::cgroup::Cgroup::killed_for_memory)
    }

    /// Kills everything inside and waits until it is removed.
    pub async fn destroy(mut self) {
        let Some(kind) = self.kind.take() else { return };
        self.watched = None;
        let shared = Arc::clone(&self.shared);
        if let Err(error) = discard(&shared, kind).await {
            tracing::error!(%error, "container removal panicked");
        }
    }

    /// Test support: simulates a node crash by closing the control socket without cleaning up.
    pub fn abandon(mut self) {
        if let Some(Kind::Prepared(sandbox)) = self.kind.take() {
            sandbox.abandon();
        }
    }

    fn take_use(&mut self) -> Result<(), SandboxError> {
        if std::mem::replace(&mut self.used, true) { Err(SandboxError::InUse) } else { Ok(()) }
    }

    fn variables(&self) -> Vec<(String, String)> {
        let folder = self.work_dir.to_string_lossy().into_owned();
        let temporary = self.temp_dir().to_string_lossy().into_owned();
        [("HOME", folder.clone()), ("PWD", folder), ("TMPDIR", temporary)]
            .map(|(name, value)| (name.to_owned(), value))
            .into()
    }

    fn watch_plain(&mut self) -> Result<(), SandboxError> {
        let Some(Kind::Plain(plain)) = &self.kind else { return Ok(()) };
        let (false, Some((pid, pidfd))) = (self.shared.cgroups.limits_memory(), plain.process()) else { return Ok(()) };
        let pidfd = pidfd.try_clone().map_err(SandboxError::step("monitor memory usage"))?;
        self.watch(pid, pidfd, None);
        Ok(())
    }

    fn pidfd(&self) -> Option<&Arc<OwnedFd>> {
        match self.kind.as_ref()? {
            Kind::Prepared(sandbox) => Some(&sandbox.pidfd),
            Kind::Plain(plain) => plain.process().map(|(_, pidfd)| pidfd),
        }
    }

    fn cgroup(&self) -> Option<&crate::cgroup::Cgroup> {
        match self.kind.as_ref()? {
            Kind::Prepared(sandbox) => Some(&sandbox.cgroup),
            Kind::Plain(plain) => Some(plain.cgroup()),
        }
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        if let Some(kind) = self.kind.take() {
            discard(&self.shared, kind);
        }
    }
}

/// Kills and removes in the background.
fn discard(shared: &Arc<Shared>, kind: Kind) -> tokio::task::JoinHandle<()> {
    match kind {
        Kind::Prepared(sandbox) => shared.discard(sandbox),
        Kind::Plain(plain) => shared.removals.spawn_blocking_on(move || plain.remove(), &shared.runtime),
    }
}
