//! `whisp sandbox-init`: the init process (PID 1) of a sandbox.
//!
//! Started by the node with the control socket as descriptor 0, nothing else open and an empty environment.

use std::{
    fs,
    io::{self, Write},
    os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd},
    process::ExitCode,
};

use rustix::{
    event::{PollFd, PollFlags, poll},
    net::{AddressFamily, SocketFlags, SocketType},
};

use crate::{
    confine,
    connectivity::InnerPolicy,
    control,
    control::{Answer, Failure, Layer, Order, Role, Setup},
    image::{self, ImageSetup},
    init_network, landlock, privileges,
    program::Program,
    reaper, root, seccomp,
    spawn_options::SpawnOptions,
    spec::{User, WORK_DIR},
    sys,
};

/// The namespaces of a sandbox, in the order in which others must enter them: the user namespace gives the right to the rest, and
/// the mount namespace comes last because it changes what paths mean.
const NAMESPACES: [&str; 6] = ["user", "net", "uts", "ipc", "pid", "mnt"];

/// Where payloads may create, change and remove files, unless they run in an image.
const WRITABLE: [&str; 3] = [WORK_DIR, "/tmp", "/dev/shm"];

/// Exit code used when there is no payload exit code to pass on.
const EXIT_INIT_FAILURE: u8 = 125;

/// Entry point of `whisp sandbox-init`. `main` calls it before starting any thread.
pub fn init_main() -> ExitCode {
    // The control socket is descriptor 0, whatever else a careless parent left open.
    if sys::close_from(3).is_err() {
        return ExitCode::from(EXIT_INIT_FAILURE);
    }
    // The node's umask must not make the root inaccessible to the container's user. Payloads inherit this one.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    // SAFETY: descriptor 0 is the control socket by contract, and nothing else in this process uses it.
    let control = unsafe { OwnedFd::from_raw_fd(0) };
    match begin(control.as_fd()) {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            // Sending fails if the node has exited, which leaves nobody to report to.
            let _ = control::send(control.as_fd(), &Answer::Failed(failure), &[]);
            ExitCode::from(EXIT_INIT_FAILURE)
        }
    }
}

pub(crate) fn failed<E: Into<io::Error>>(layer: Layer, step: &str) -> impl FnOnce(E) -> Failure {
    move |error| Failure { layer, step: step.to_owned(), why: error.into().to_string() }
}

/// Enters the namespaces and forks PID 1, whose parent is the node.
fn begin(control: BorrowedFd<'_>) -> Result<u8, Failure> {
    let setup = match control::receive::<Role>(control).map_err(failed(Layer::Namespaces, "read the setup message"))? {
        Some((Role::Init(setup), _)) => setup,
        Some((Role::Reaper(footprint), _lock)) => {
            reaper::run(control, &footprint);
            return Ok(0);
        }
        None => return Ok(EXIT_INIT_FAILURE),
    };
    if setup.user_namespace && setup.switch_user {
        privileges::unshare_with_user(setup.user).map_err(failed(Layer::UserNamespace, "create the user namespace"))?;
    } else if setup.user_namespace {
        enter_user_namespace(setup.user)?;
    }
    let network = if setup.network == InnerPolicy::Host { 0 } else { libc::CLONE_NEWNET };
    unshare(libc::CLONE_NEWNS | libc::CLONE_NEWIPC | libc::CLONE_NEWUTS | network)?;
    init_network::prepare(&setup.network).map_err(failed(Layer::Network, "restrict network access"))?;
    // Last: the next process to be forked is PID 1.
    unshare(libc::CLONE_NEWPID)?;
    match sys::fork(true).map_err(failed(Layer::Namespaces, "fork the init process"))? {
        sys::Fork::Child => run_init(control, &setup),
        sys::Fork::Parent { child, pidfd } => {
            let fds: Vec<_> = pidfd.iter().map(AsFd::as_fd).collect();
            control::send(control, &Answer::Started { pid: child }, &fds)
                .map_err(failed(Layer::Namespaces, "report the init process id"))?;
            Ok(0)
        }
    }
}

fn unshare(flags: i32) -> Result<(), Failure> {
    // SAFETY: takes flags; this process has one thread.
    if unsafe { libc::unshare(flags) } < 0 {
        return Err(failed(Layer::Namespaces, "create namespaces")(io::Error::last_os_error()));
    }
    Ok(())
}

/// The calling user becomes `user` inside and gets all capabilities over what is made inside.
fn enter_user_namespace(user: User) -> Result<(), Failure> {
    let (uid, gid) = (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
    // SAFETY: takes flags; this process has one thread.
    if unsafe { libc::unshare(libc::CLONE_NEWUSER) } < 0 {
        return Err(failed(Layer::UserNamespace, "create the user namespace")(io::Error::last_os_error()));
    }
    for (file, line) in [
        ("setgroups", "deny".to_owned()),
        ("uid_map", format!("{} {uid} 1", user.uid)),
        ("gid_map", format!("{} {gid} 1", user.gid)),
    ] {
        fs::write(format!("/proc/self/{file}"), line)
            .map_err(failed(Layer::UserNamespace, "write the uid and gid maps"))?;
    }
    Ok(())
}

/// Runs as PID 1: finishes setup, handles control commands, then reaps children.
fn run_init(control: BorrowedFd<'_>, setup: &Setup) -> Result<u8, Failure> {
    let namespaces = namespaces(setup).map_err(failed(Layer::Namespaces, "open the namespaces"))?;
    init_network::connect(control, &setup.network, &setup.loopback_ports)?;
    let root::Root { processes, hosts } =
        root::enter(setup).map_err(|(step, error)| failed(Layer::Mounts, step)(error))?;
    let mut hosts = Some(hosts);
    let mut ruleset = create_ruleset(setup, &WRITABLE)?;
    let scratch = fs::File::open("/tmp").map_err(failed(Layer::Mounts, "open the scratch directory"))?;
    // Prevent other processes of this user from inspecting or tracing init.
    sys::prctl(libc::PR_SET_DUMPABLE, 0).map_err(failed(Layer::Identity, "make the init process non-dumpable"))?;
    let mut fds = vec![scratch.as_fd(), processes.as_fd()];
    fds.extend(ruleset.iter().chain(&namespaces).map(AsFd::as_fd));
    control::send(control, &Answer::Ready, &fds).map_err(failed(Layer::Namespaces, "report readiness"))?;
    drop((scratch, processes, namespaces));
    let user = setup.switch_user.then_some(setup.user);
    let mut payload = None;
    loop {
        let Some((order, fds)) =
            control::receive::<Order>(control).map_err(failed(Layer::Namespaces, "read a control command"))?
        else {
            return Ok(EXIT_INIT_FAILURE);
        };
        let socket;
        let mut reply = None;
        let done = match order {
            Order::Network(_) | Order::Stop(_) | Order::SocketV6 | Order::AwaitAll => {
                Err(failed(Layer::Network, "handle an out-of-order control command")(io::Error::from(
                    io::ErrorKind::InvalidInput,
                )))
            }
            Order::Adopt { host_name, scratch_bytes } => {
                adopt(hosts.take(), &host_name, scratch_bytes)?;
                if let Some(disk) = fds.first() {
                    root::attach_disk(disk).map_err(failed(Layer::Mounts, "mount the scratch disk"))?;
                    // Landlock ignores the rules of a directory that a later mount covers.
                    ruleset = create_ruleset(setup, &WRITABLE)?;
                    reply = ruleset.as_ref().map(AsFd::as_fd);
                }
                Ok(false)
            }
            Order::Exec { argv, mut env, nproc, nofile, image, options } => {
                if let Some(image) = &image {
                    ruleset = enter_image(setup, image, &mut env)?;
                }
                let exec = Exec {
                    argv: &argv,
                    env: &env,
                    nproc,
                    nofile,
                    owner: setup.user,
                    image: image.as_ref(),
                    options: &options,
                };
                start(&exec, fds, user, ruleset.as_ref()).map(|pid| {
                    payload = Some(pid);
                    true
                })
            }
            Order::Socket => {
                socket = tcp_socket(AddressFamily::INET)?;
                reply = Some(socket.as_fd());
                Ok(false)
            }
            Order::AwaitJoin => Ok(true),
        };
        let leave = match done {
            Ok(leave) => leave,
            Err(failure) => {
                let _ = control::send(control, &Answer::Failed(failure), &[]);
                return Ok(EXIT_INIT_FAILURE);
            }
        };
        if leave {
            // Create the signalfd first, so that the seccomp filter need only allow what payloads use.
            let signals = sys::child_signals().map_err(failed(Layer::Identity, "subscribe to SIGCHLD"))?;
            confine::drop_privileges_of_init().map_err(|(layer, step, error)| failed(layer, step)(error))?;
            drop(ruleset);
            control::send(control, &Answer::Done, &[]).map_err(failed(Layer::Namespaces, "send a control reply"))?;
            return Ok(reap(control, signals.as_fd(), payload));
        }
        control::send(control, &Answer::Done, reply.as_slice())
            .map_err(failed(Layer::Namespaces, "send a control reply"))?;
    }
}

/// The namespaces that the sandbox does not share with the host. From within a user namespace, entering one of the
/// host's is refused, even by a process that is in it already.
fn namespaces(setup: &Setup) -> io::Result<Vec<OwnedFd>> {
    NAMESPACES
        .iter()
        .filter(|name| setup.user_namespace || **name != "user")
        .filter(|name| setup.network != InnerPolicy::Host || **name != "net")
        .map(|name| Ok(fs::File::open(format!("/proc/self/ns/{name}"))?.into()))
        .collect()
}

fn adopt(hosts: Option<fs::File>, host_name: &str, scratch_bytes: u64) -> Result<(), Failure> {
    let hosts =
        hosts.ok_or(io::ErrorKind::InvalidInput).map_err(failed(Layer::Namespaces, "assign the sandbox twice"))?;
    root::set_host_name(hosts, host_name).map_err(failed(Layer::Namespaces, "set the hostname"))?;
    root::resize_scratch(scratch_bytes).map_err(failed(Layer::Mounts, "resize the scratch tmpfs"))
}

fn create_ruleset(setup: &Setup, writable: &[&str]) -> Result<Option<OwnedFd>, Failure> {
    let ruleset = setup.landlock.then(|| landlock::ruleset(writable)).transpose();
    ruleset.map_err(failed(Layer::Landlock, "create the Landlock ruleset"))
}

/// Pivots into the image and completes `env`. Returns the Landlock ruleset for the new root.
fn enter_image(setup: &Setup, image: &ImageSetup, env: &mut Vec<(String, String)>) -> Result<Option<OwnedFd>, Failure> {
    let home = image::enter(image, setup.user)?;
    if env.iter().all(|(name, _)| name != "HOME") {
        env.push(("HOME".to_owned(), home));
    }
    create_ruleset(setup, &["/"])
}

struct Exec<'a> {
    argv: &'a [String],
    env: &'a [(String, String)],
    nproc: u32,
    nofile: u32,
    owner: User,
    image: Option<&'a ImageSetup>,
    options: &'a SpawnOptions,
}

/// Forks and executes the payload; returns its process id when the new program runs.
fn start(exec: &Exec<'_>, fds: Vec<OwnedFd>, user: Option<User>, ruleset: Option<&OwnedFd>) -> Result<i32, Failure> {
    let invalid = |what: &str| failed(Layer::Exec, what)(io::Error::from(io::ErrorKind::InvalidInput));
    if fds.len() != 4 {
        return Err(invalid("receive the four payload descriptors"));
    }
    if exec.argv.is_empty() {
        return Err(invalid("execute an empty command line"));
    }
    let has_nul = || failed::<std::ffi::NulError>(Layer::Exec, "pass an argument or variable with a NUL byte");
    let program = Program::new(exec.argv, exec.env).map_err(has_nul())?;
    let direct = exec.options.direct.as_ref().map(|command| Program::direct(command, exec.env));
    let direct = direct.transpose().map_err(has_nul())?;
    let (reader, writer) =
        rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).map_err(failed(Layer::Exec, "create a pipe"))?;
    match sys::fork(false).map_err(failed(Layer::Exec, "fork the payload"))? {
        sys::Fork::Child => {
            drop(reader);
            let failure = execute(exec, &program, direct.as_ref(), fds, user, ruleset, writer);
            // If the failure could not be written to the pipe, only the exit code reports it.
            drop(failure);
            // SAFETY: leaves without running destructors of the parent's copies.
            unsafe { libc::_exit(EXIT_INIT_FAILURE.into()) }
        }
        sys::Fork::Parent { child, .. } => {
            drop((writer, fds));
            let mut report = String::new();
            io::Read::read_to_string(&mut fs::File::from(reader), &mut report)
                .map_err(failed(Layer::Exec, "read the exec status"))?;
            if report.is_empty() {
                return Ok(child);
            }
            let failure = serde_json::from_str(&report)
                .map_err(failed::<serde_json::Error>(Layer::Exec, "read the exec status"))?;
            Err(failure)
        }
    }
}

/// In the child: everything up to `execve`, which does not return. Failures go through the pipe.
fn execute(
    exec: &Exec<'_>,
    program: &Program,
    direct: Option<&Program>,
    fds: Vec<OwnedFd>,
    user: Option<User>,
    ruleset: Option<&OwnedFd>,
    writer: OwnedFd,
) -> io::Result<()> {
    let has_ruleset = ruleset.is_some();
    // Without Landlock, a copy of the pipe takes the ruleset's descriptor number. Both close on exec.
    let ruleset = ruleset.unwrap_or(&writer).try_clone()?;
    own_pipes(&fds, exec.owner, user.is_some());
    let [ruleset, writer] = confine::arrange_descriptors(&fds, [ruleset, writer])?;
    // Their numbers belong to the payload now.
    fds.into_iter().for_each(|fd| {
        let _ = std::os::fd::IntoRawFd::into_raw_fd(fd);
    });
    let work_dir = exec.options.work_dir.as_deref().unwrap_or(WORK_DIR);
    let (layer, work_dir) =
        exec.image.map_or((Layer::Exec, work_dir), |image| (Layer::Image, image.process.work_dir.as_str()));
    let prepared = (|| {
        rustix::process::setsid().map_err(|error| (Layer::Exec, "start a session", error.into()))?;
        sys::reset_signals();
        confine::limit(exec.nofile, exec.nproc)?;
        // Only the container's user may enter the working directory, so switch user first.
        confine::drop_privileges(user, has_ruleset.then(|| ruleset.as_fd()))?;
        if exec.image.is_some() {
            seccomp::emulate_users().map_err(|error| (Layer::Seccomp, "install the image's seccomp filter", error))?;
        }
        exec.options.create_links().map_err(|error| (layer, "create links", error))?;
        std::env::set_current_dir(work_dir).map_err(|error| (layer, "enter the working directory", error))
    })();
    let failure = match prepared {
        Ok(()) => {
            if let Some(direct) = direct {
                // If this returns, the wrapper meets the same error and reports it in its own words.
                direct.execute();
            }
            let error = program.execute();
            failed(layer, &format!("execute `{}`", exec.argv[0]))(error)
        }
        Err((layer, step, error)) => failed(layer, step)(error),
    };
    fs::File::from(writer).write_all(&serde_json::to_vec(&failure)?)
}

/// Pipes made by root become the container's, so that `/dev/stdout` can be opened by name.
fn own_pipes(fds: &[OwnedFd], owner: User, needed: bool) {
    if !needed {
        return;
    }
    for fd in &fds[..3] {
        if rustix::fs::fstat(fd)
            .is_ok_and(|stat| rustix::fs::FileType::from_raw_mode(stat.st_mode) == rustix::fs::FileType::Fifo)
        {
            // Best effort: writing to the inherited descriptors works regardless.
            // SAFETY: a call without pointers.
            let _ = unsafe { libc::fchown(fd.as_raw_fd(), owner.uid, owner.gid) };
        }
    }
}

/// Reaps children and handles commands until the payload or the node exits. Returns the payload's
/// exit code.
///
/// Without a payload this runs until the node disconnects, because a joined process is not a child of init.
fn reap(control: BorrowedFd<'_>, signals: BorrowedFd<'_>, payload: Option<i32>) -> u8 {
    let (mut awaits_all, mut exit_code) = (false, None);
    loop {
        let has_children = loop {
            let mut status = 0;
            // SAFETY: `status` is valid for writing.
            let child = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
            if child <= 0 {
                break child == 0;
            }
            if payload == Some(child) {
                let code =
                    if libc::WIFSIGNALED(status) { 128 + libc::WTERMSIG(status) } else { libc::WEXITSTATUS(status) };
                exit_code = Some(u8::try_from(code).unwrap_or(EXIT_INIT_FAILURE));
            }
        };
        if let Some(code) = exit_code.filter(|_| !(awaits_all && has_children)) {
            return code;
        }
        let mut events =
            [PollFd::from_borrowed_fd(control, PollFlags::IN), PollFd::from_borrowed_fd(signals, PollFlags::IN)];
        match poll(&mut events, None) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(_) => return EXIT_INIT_FAILURE,
        }
        if !events[0].revents().is_empty() && !handle_command(control, &mut awaits_all) {
            return EXIT_INIT_FAILURE;
        }
        // Pending signals coalesce; the `waitpid` loop above reaps every exited child.
        if !events[1].revents().is_empty() {
            let _ = rustix::io::read(signals, &mut [0_u8; 128]);
        }
    }
}

/// Handles one of the commands that are valid after dropping privileges. Returns `false` if the node disconnected or
/// sent any other.
fn handle_command(control: BorrowedFd<'_>, awaits_all: &mut bool) -> bool {
    let done = match control::receive::<Order>(control) {
        Ok(Some((Order::Stop(stop), _))) => stop_all(stop).map(|()| None),
        Ok(Some((Order::Socket, _))) => tcp_socket(AddressFamily::INET).map(Some),
        Ok(Some((Order::SocketV6, _))) => tcp_socket(AddressFamily::INET6).map(Some),
        Ok(Some((Order::AwaitAll, _))) => {
            *awaits_all = true;
            Ok(None)
        }
        _ => return false,
    };
    let sent = match done {
        Ok(fd) => control::send(control, &Answer::Done, fd.as_ref().map(AsFd::as_fd).as_slice()),
        Err(failure) => control::send(control, &Answer::Failed(failure), &[]),
    };
    sent.is_ok()
}

fn stop_all(stop: bool) -> Result<(), Failure> {
    // SAFETY: a call without pointers. All processes of the namespace but this one, in one sweep that none can escape by forking.
    let sent = unsafe { libc::kill(-1, if stop { libc::SIGSTOP } else { libc::SIGCONT }) };
    let error = io::Error::last_os_error();
    // `ESRCH` only means that there was no process to signal.
    if sent == 0 || error.raw_os_error() == Some(libc::ESRCH) {
        return Ok(());
    }
    Err(failed(Layer::Identity, "stop or resume processes")(error))
}

fn tcp_socket(family: AddressFamily) -> Result<OwnedFd, Failure> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(family, SocketType::STREAM, flags, None);
    socket.map_err(failed(Layer::Exec, "create a TCP socket"))
}
