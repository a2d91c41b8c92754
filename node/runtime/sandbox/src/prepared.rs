//! The node's side of a prepared sandbox, which is created, assigned to one container and then removed.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{PidfdFlags, Signal, WaitId, WaitIdOptions, pidfd_send_signal, waitid},
};

use crate::{
    cgroup::Cgroup,
    control,
    control::{Answer, Failure, Layer, Order, Role, Setup},
    disk::{Disk, Reservation, Scratch},
    host::Shared,
    image::ImageFault,
    spec::{SandboxError, SandboxSpec, User},
    watch::processes,
};

/// Timeout for one control message, long enough for a heavily loaded machine.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(20);

/// How long removal waits for a killed sandbox to exit before warning, and how many times it tries.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const KILL_ATTEMPTS: u32 = 6;

/// The user inside a user namespace, where there is only one.
const USER_INSIDE: User = User { uid: 1000, gid: 1000 };

/// A sandbox whose init process is waiting for commands.
#[derive(Debug)]
pub(crate) struct PreparedSandbox {
    pub(crate) slot: u64,
    pub(crate) pid: i32,
    pub(crate) pidfd: Arc<OwnedFd>,
    pub(crate) cgroup: Cgroup,
    channel: ControlChannel,
    user: User,
    inside: SandboxFds,
    /// Dropped after the processes exit, which disconnects the network.
    pub(crate) plug: crate::connectivity::NetworkGuard,
    /// Until it is adopted.
    disk: Option<io::Result<Disk>>,
    /// Set if its container should have a disk.
    pub(crate) scratch: Option<Scratch>,
}

/// Descriptors received from init. Each is closed as early as possible, because a node has many containers.
#[derive(Debug)]
pub(crate) struct SandboxFds {
    /// Until the sandbox is used.
    pub(crate) join_fds: Option<JoinFds>,
    /// The mount namespace, until code is mounted.
    pub(crate) mounts: Option<OwnedFd>,
    /// Until it is adopted.
    pub(crate) scratch: Option<Arc<OwnedFd>>,
    /// A `/proc` with all its processes; for those that others join.
    pub(crate) processes: Option<OwnedFd>,
}

/// Descriptors that a zygote's child needs to join the sandbox.
#[derive(Debug)]
pub(crate) struct JoinFds {
    pub(crate) ruleset: Option<OwnedFd>,
    pub(crate) namespaces: Vec<OwnedFd>,
}

impl PreparedSandbox {
    /// Prepares a sandbox. Blocks for a few milliseconds and cleans up on error.
    pub(crate) fn make(shared: &Arc<Shared>) -> Result<Self, SandboxError> {
        let slot = shared.take_slot()?;
        let made = std::thread::scope(|scope| {
            // In parallel, because it mostly waits for the host's disk, and a container may be waiting for both.
            let disks = shared.disks.as_ref().filter(|disks| disks.obstacle().is_none());
            let user = shared.user(slot);
            let disk = disks
                .map(|disks| std::thread::Builder::new().spawn_scoped(scope, move || disks.create(slot, user)))
                .transpose();
            let disk = disk.map_err(SandboxError::step("start a thread"))?;
            let sandbox = Self::make_in(shared, slot)?;
            Ok(Self { disk: disk.and_then(|thread| thread.join().ok()), ..sandbox })
        });
        made.inspect_err(|_| shared.free_slot(slot))
    }

    fn make_in(shared: &Arc<Shared>, slot: u64) -> Result<Self, SandboxError> {
        let switch_user = shared.privileges.switches_user();
        let user = if switch_user { shared.user(slot) } else { USER_INSIDE };
        let (control, theirs) = control::pair().map_err(SandboxError::step("create the control socket"))?;
        control::set_timeout(control.as_fd(), CONTROL_TIMEOUT)
            .map_err(SandboxError::step("set the control socket timeout"))?;
        let setup = Setup {
            user,
            user_namespace: !shared.as_root,
            switch_user,
            landlock: shared.landlock,
            mount_point: shared.mount_point.clone(),
            read_only: shared.config.read_only.clone(),
            network: shared.network.inner_policy(),
            loopback_ports: shared.network.loopback_ports(),
            resolv_conf: shared.network.resolv_conf(),
        };
        let mut first = Command::new(&shared.config.init_program)
            .arg(crate::INIT_COMMAND)
            .env_clear()
            .current_dir("/")
            .stdin(Stdio::from(theirs))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(SandboxError::step("start `whisp sandbox-init`"))?;
        let started = control::send(control.as_fd(), &Role::Init(setup), &[])
            .map_err(SandboxError::step("send the setup message"))
            .and_then(|()| expect(&control));
        // It has forked PID 1 or failed; either way it ends by itself.
        let ended = first.wait().map_err(SandboxError::step("wait for `whisp sandbox-init`"));
        let (answer, mut fds) = started?;
        ended?;
        let (Answer::Started { pid }, Some(pidfd)) = (answer, fds.pop()) else {
            return Err(SandboxError::step("read the init process id")(io::ErrorKind::InvalidData.into()));
        };
        let guard = InitGuard { pidfd: Some(pidfd) };
        let cgroup = shared.cgroups.create(&format!("s{slot}")).map_err(SandboxError::step("create cgroups"))?;
        let rest = cgroup.add(pid).map_err(SandboxError::step("join cgroups")).and_then(|()| {
            let plug = shared.network.connect(slot, pid, control.as_fd(), &shared.reaper)?;
            let (answer, fds) = expect(&control)?;
            Ok((plug, answer, fds))
        });
        let (plug, mut fds) = match rest {
            Ok((plug, Answer::Ready, fds)) if fds.len() > 3 => (plug, fds),
            other => {
                drop(guard);
                cgroup.remove();
                return Err(other.err().unwrap_or_else(|| {
                    SandboxError::step("read the ready message")(io::ErrorKind::InvalidData.into())
                }));
            }
        };
        let namespaces = fds.split_off(2 + usize::from(shared.landlock));
        let mut fds = fds.into_iter();
        let (scratch, processes, ruleset) = (fds.next().map(Arc::new), fds.next(), fds.next());
        // The mount namespace is the last one.
        let mounts = match namespaces.last().map(OwnedFd::try_clone).transpose() {
            Ok(mounts) => mounts,
            Err(error) => {
                drop(guard);
                cgroup.remove();
                return Err(SandboxError::step("keep the mount namespace")(error));
            }
        };
        let pidfd = Arc::new(guard.finish());
        let channel = ControlChannel { control: Arc::new(Mutex::new(control)) };
        Ok(Self {
            slot,
            pid,
            pidfd,
            cgroup,
            channel,
            user,
            inside: SandboxFds { join_fds: Some(JoinFds { ruleset, namespaces }), mounts, scratch, processes },
            plug,
            disk: None,
            scratch: None,
        })
    }

    /// Gives the sandbox to a container: its name, its limits, and its disk if it has a `reservation`.
    pub(crate) fn adopt(
        &mut self,
        spec: &SandboxSpec,
        reservation: Option<io::Result<Reservation>>,
        shared: &Shared,
    ) -> Result<(), SandboxError> {
        self.cgroup.limit(spec.memory.bytes(), spec.cpu_shares).map_err(SandboxError::step("limit memory"))?;
        // Half of the limit, so that filling the tmpfs causes `ENOSPC` rather than an OOM kill.
        let scratch_bytes = spec.memory.bytes() / 2;
        let order = Order::Adopt { host_name: spec.name.replace('_', "-"), scratch_bytes };
        let (Some(disks), Some(reservation), Some(disk)) = (&shared.disks, reservation, self.disk.take()) else {
            return self.channel.send(&order, &[]);
        };
        let disk = match &reservation {
            Ok(Reservation { job_size: Some(size), .. }) => {
                disks.create_sized(*size, self.slot, shared.user(self.slot))
            }
            _ => disk,
        };
        let (reservation, Disk { mount, root }) = match (reservation, disk) {
            (Ok(reservation), Ok(disk)) => (reservation, disk),
            (Err(error), _) | (_, Err(error)) => {
                self.scratch = Some(Scratch::denied(disks, &error));
                return self.channel.send(&order, &[]);
            }
        };
        self.scratch = Some(Scratch::on_disk(disks, root, reservation));
        let ruleset = self.channel.request(&order, &[mount.as_fd()])?.pop();
        if let Some(join_fds) = &mut self.inside.join_fds {
            join_fds.ruleset = ruleset;
        }
        Ok(())
    }

    /// Returns a control channel that can be moved to another thread.
    pub(crate) fn channel(&self) -> ControlChannel {
        self.channel.clone()
    }

    /// The file system of its files, unless they are on a disk.
    pub(crate) fn tmpfs(&self) -> Option<&Arc<OwnedFd>> {
        self.inside.scratch.as_ref()
    }

    pub(crate) fn user(&self) -> User {
        self.user
    }

    pub(crate) fn inside(&mut self) -> &mut SandboxFds {
        &mut self.inside
    }

    /// Number of processes including init, or `None` once the `/proc` descriptor is closed.
    pub(crate) fn processes(&self) -> Option<usize> {
        self.inside.processes.as_ref().map(|proc| processes(proc).len())
    }

    /// Whether PID 1 lives.
    pub(crate) fn is_alive(&self) -> bool {
        !ended_within(&self.pidfd, Duration::ZERO)
    }

    /// The exit code of init, which passes on its payload's. `None` while it runs or if it was killed.
    pub(crate) fn exit_code(&self) -> Option<i32> {
        exit_status(&self.pidfd)?.exit_status()
    }

    /// Sends SIGKILL to init, which kills every process in the sandbox, even if they are frozen.
    pub(crate) fn kill(&self) {
        // An error says that it is dead already.
        let _ = pidfd_send_signal(self.pidfd.as_fd(), Signal::KILL);
    }

    /// Closes the control socket and removes nothing; see `Sandbox::abandon`.
    pub(crate) fn abandon(self) {
        let Self { channel, .. } = self;
        drop(channel);
    }

    /// Kills the sandbox and releases its resources. Blocks.
    pub(crate) fn remove(self, shared: &Shared) {
        self.kill();
        for attempt in 1.. {
            if ended_within(&self.pidfd, EXIT_TIMEOUT) {
                break;
            }
            tracing::warn!(slot = self.slot, pid = self.pid, attempt, "container has not exited after SIGKILL");
            if attempt == KILL_ATTEMPTS {
                // Its slot is lost until the node starts again, which removes what is left of it.
                tracing::error!(
                    slot = self.slot,
                    pid = self.pid,
                    "abandoning container that did not exit after SIGKILL; restart the node to free its slot"
                );
                shared.network.unplug(self.slot);
                return;
            }
            self.kill();
        }
        reap(&self.pidfd);
        shared.network.unplug(self.slot);
        drop(self.plug);
        drop(self.scratch);
        self.cgroup.remove();
        shared.free_slot(self.slot);
    }
}

/// The node's end of the control socket.
#[derive(Debug, Clone)]
pub(crate) struct ControlChannel {
    /// Locked for a whole exchange, which continues on its blocking thread if the caller is cancelled.
    control: Arc<Mutex<OwnedFd>>,
}

impl ControlChannel {
    /// Sends a command and blocks until init has carried it out.
    pub(crate) fn send(&self, order: &Order, fds: &[BorrowedFd<'_>]) -> Result<(), SandboxError> {
        self.request(order, fds).map(drop)
    }

    /// Like [`ControlChannel::send`], and returns the descriptors of the reply.
    pub(crate) fn request(&self, order: &Order, fds: &[BorrowedFd<'_>]) -> Result<Vec<OwnedFd>, SandboxError> {
        let control = self.control.lock();
        match control::send(control.as_fd(), order, fds) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Err(SandboxError::Gone),
            other => other.map_err(SandboxError::step("send a control command"))?,
        }
        match expect(&control)? {
            (Answer::Done, fds) => Ok(fds),
            _ => Err(SandboxError::step("read a control reply")(io::ErrorKind::InvalidData.into())),
        }
    }
}

/// Kills and reaps init if preparation fails.
struct InitGuard {
    pidfd: Option<OwnedFd>,
}

impl InitGuard {
    fn finish(mut self) -> OwnedFd {
        // Set at construction and taken only here, which consumes it.
        self.pidfd.take().unwrap_or_else(|| unreachable!("a pidfd is taken once"))
    }
}

impl Drop for InitGuard {
    fn drop(&mut self) {
        if let Some(pidfd) = &self.pidfd {
            let _ = pidfd_send_signal(pidfd, Signal::KILL);
            if ended_within(pidfd, EXIT_TIMEOUT) {
                reap(pidfd);
            }
        }
    }
}

/// A pidfd is readable when its process has ended.
pub(crate) fn ended_within(pidfd: &OwnedFd, timeout: Duration) -> bool {
    let deadline = std::time::Instant::now() + timeout;
    loop {
        let left = deadline.saturating_duration_since(std::time::Instant::now());
        let left = Timespec { tv_sec: left.as_secs() as i64, tv_nsec: left.subsec_nanos().into() };
        match poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&left)) {
            Ok(count) => return count > 0,
            Err(rustix::io::Errno::INTR) => {}
            Err(_) => return false,
        }
    }
}

/// How a child of this process has ended. Does not reap it.
pub(crate) fn exit_status(pidfd: &OwnedFd) -> Option<rustix::process::WaitIdStatus> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    waitid(WaitId::PidFd(pidfd.as_fd()), options).ok()?
}

/// Reaps the process if it is an exited child of this process.
pub(crate) fn reap(pidfd: &OwnedFd) {
    let _ = waitid(WaitId::PidFd(pidfd.as_fd()), WaitIdOptions::EXITED | WaitIdOptions::NOHANG);
}

/// A pidfd of a process that is certainly alive or a zombie of ours.
pub(crate) fn pidfd_of(pid: i32) -> io::Result<OwnedFd> {
    let pid = rustix::process::Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(rustix::process::pidfd_open(pid, PidfdFlags::empty())?)
}

/// Receives an answer; a failure becomes the error that names its layer.
fn expect(control: &OwnedFd) -> Result<(Answer, Vec<OwnedFd>), SandboxError> {
    match control::receive::<Answer>(control.as_fd()) {
        Ok(Some((Answer::Failed(failure), _))) => Err(explain(failure)),
        Ok(Some(answer)) => Ok(answer),
        Ok(None) => Err(SandboxError::Gone),
        Err(source) => Err(SandboxError::step("receive a control reply")(source)),
    }
}

fn explain(failure: Failure) -> SandboxError {
    let Failure { layer, step, why } = failure;
    let (layer, remedy) = match layer {
        Layer::UserNamespace => (
            "user namespace",
            "allow unprivileged user namespaces (sysctl user.max_user_namespaces, kernel.unprivileged_userns_clone, \
             kernel.apparmor_restrict_unprivileged_userns) or run as root",
        ),
        Layer::Namespaces => {
            ("namespaces", "run on Linux 5.13 or later, outside of a container that forbids namespaces")
        }
        Layer::Mounts => ("mounts", "run on Linux 5.13 or later with a /proc that nothing is mounted over"),
        Layer::Network => ("network", "allow the user to set up interfaces in a new network namespace"),
        Layer::Landlock => ("Landlock", "run on Linux 5.13 or later with `landlock` in the kernel parameter lsm="),
        Layer::Seccomp => ("seccomp", "run on a kernel with CONFIG_SECCOMP_FILTER"),
        Layer::Identity => {
            ("privileges", "run as root with CAP_SETUID, CAP_SETGID and CAP_SYS_ADMIN, or as another user")
        }
        Layer::Exec => {
            return SandboxError::Step { step, source: io::Error::other(why) };
        }
        Layer::Image => return SandboxError::Step { step, source: io::Error::other(ImageFault(why)) },
    };
    SandboxError::Missing { layer, why: format!("failed to {step}: {why}"), remedy }
}
