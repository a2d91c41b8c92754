//! Containers without a sandbox (`--unsafe-no-sandbox`): a process group, a directory, and cgroups if available.

use std::{
    fs, io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

use crate::{
    cgroup::Cgroup,
    host::Shared,
    prepared::{ended_within, exit_status, pidfd_of, reap},
    spec::{Payload, SandboxError, SandboxSpec},
    watch::descendants,
};

/// One container.
#[derive(Debug)]
pub(crate) struct Plain {
    cgroup: Cgroup,
    folder: PathBuf,
    memory: u64,
    process: Option<(i32, Arc<OwnedFd>)>,
}

impl Plain {
    /// Makes its folder and groups. Blocks.
    pub(crate) fn make(shared: &Shared, spec: &SandboxSpec) -> Result<Self, SandboxError> {
        let folder = folders(&shared.config.state_dir).join(&spec.name);
        fs::create_dir_all(folder.join("tmp")).map_err(SandboxError::step("create the container directory"))?;
        let made = shared.cgroups.create(&spec.name).and_then(|cgroup| {
            cgroup.limit(spec.memory.bytes(), spec.cpu_shares).inspect_err(|_| cgroup.remove())?;
            Ok(cgroup)
        });
        match made {
            Ok(cgroup) => Ok(Self { cgroup, folder, memory: spec.memory.bytes(), process: None }),
            Err(error) => {
                remove_folder(&folder);
                Err(SandboxError::step("create cgroups")(error))
            }
        }
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(crate) fn temporary(&self) -> PathBuf {
        self.folder.join("tmp")
    }

    pub(crate) fn memory(&self) -> u64 {
        self.memory
    }

    pub(crate) fn cgroup(&self) -> &Cgroup {
        &self.cgroup
    }

    pub(crate) fn process(&self) -> Option<(i32, &Arc<OwnedFd>)> {
        self.process.as_ref().map(|(pid, pidfd)| (*pid, pidfd))
    }

    pub(crate) fn spawn(&mut self, payload: Payload, folder: &str) -> Result<(), SandboxError> {
        let Payload { argv, env, stdin, stdout, stderr, connection } = payload;
        let [program, arguments @ ..] = argv.as_slice() else {
            return Err(SandboxError::step("execute an empty command line")(io::ErrorKind::InvalidInput.into()));
        };
        let procs_files = self.cgroup.procs_files().map_err(SandboxError::step("open cgroups"))?;
        let mut command = Command::new(program);
        command.args(arguments).env_clear().envs(env).current_dir(folder).process_group(0);
        command.stdin(Stdio::from(stdin)).stdout(Stdio::from(stdout)).stderr(Stdio::from(stderr));
        // SAFETY: only system calls that are allowed between fork and exec, on descriptors that the closure owns.
        unsafe {
            command.pre_exec(move || {
                // Join the cgroups before exec, so that no child starts outside them.
                for file in &procs_files {
                    if libc::write(file.as_raw_fd(), c"0".as_ptr().cast(), 1) != 1 {
                        return Err(io::Error::last_os_error());
                    }
                }
                let made = if connection.as_raw_fd() == 3 {
                    libc::fcntl(3, libc::F_SETFD, 0)
                } else {
                    libc::dup2(connection.as_raw_fd(), 3)
                };
                if made < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
            });
        }
        let child = command.spawn().map_err(SandboxError::step(format!("execute `{program}`")))?;
        let pid = child.id() as i32;
        // The child is not reaped before `remove`, so its pid cannot be reused until then.
        let pidfd = pidfd_of(pid).map_err(SandboxError::step("open a pidfd for the payload"))?;
        self.process = Some((pid, pidfd.into()));
        Ok(())
    }

    pub(crate) fn joined(&mut self, pid: i32) -> Result<(), SandboxError> {
        self.process =
            Some((pid, pidfd_of(pid).map_err(SandboxError::step("open a pidfd for the joined process"))?.into()));
        Ok(())
    }

    /// The payload's exit code, or 128 plus the signal that ended it.
    pub(crate) fn exit_code(&self) -> Option<i32> {
        let status = exit_status(self.process()?.1)?;
        status.exit_status().or_else(|| Some(128 + status.terminating_signal()?))
    }

    pub(crate) fn kill(&self) {
        if let Some((pid, pidfd)) = &self.process {
            let tree = if ended_within(pidfd, Duration::ZERO) { Vec::new() } else { descendants(*pid) };
            let group = -pid;
            for target in tree.into_iter().chain([group]) {
                // SAFETY: a call without pointers. The list is fresh, and the group has the number of a process not reaped yet.
                unsafe { libc::kill(target, libc::SIGKILL) };
            }
        }
        self.cgroup.kill();
    }

    /// Kills what is left and removes everything. Blocks.
    pub(crate) fn remove(self) {
        self.kill();
        if let Some((pid, pidfd)) = &self.process {
            if !ended_within(pidfd, Duration::from_secs(10)) {
                tracing::warn!(pid, "container has not exited after SIGKILL");
            }
            reap(pidfd);
        }
        self.cgroup.remove();
        remove_folder(&self.folder);
    }

    /// Removes the folders of containers that a crashed node left.
    pub(crate) fn remove_leftovers(state_dir: &Path) {
        remove_folder(&folders(state_dir));
    }
}

fn folders(state_dir: &Path) -> PathBuf {
    state_dir.join("plain")
}

fn remove_folder(folder: &Path) {
    if let Err(error) = fs::remove_dir_all(folder)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(folder = %folder.display(), %error, "failed to remove container directory");
    }
}
