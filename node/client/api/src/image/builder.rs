//! Builds and saves an image with the user's Docker, Podman or Buildah.

use std::{
    env,
    fs::File,
    io,
    path::PathBuf,
    process::{Command, Stdio},
};

use sha2::{Digest, Sha256};
use tempfile::NamedTempFile;
use whisp_plan::uploaded_image::oci_architecture;

use super::{DockerBuild, context};
use crate::{Error, output};

const VARIABLE: &str = "WHISP_BUILDER";
const REPOSITORY: &str = "localhost/whisp-build";
/// In the order of preference.
const TOOLS: [(&str, Tool); 3] = [("docker", Tool::Docker), ("podman", Tool::Podman), ("buildah", Tool::Buildah)];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tool {
    Docker,
    Podman,
    Buildah,
}

pub(super) struct Builder {
    program: PathBuf,
    tool: Tool,
}

impl Builder {
    /// The one that the user names, or else the first that works.
    pub fn find() -> Result<Self, Error> {
        if let Some(program) = env::var_os(VARIABLE).filter(|program| !program.is_empty()) {
            return Ok(Self::new(program.into()));
        }
        let mut failures = String::new();
        for (name, _) in TOOLS {
            let builder = Self::new(name.into());
            // This fails if the client cannot reach its daemon or virtual machine.
            match run_quietly(builder.command().arg("version")) {
                Ok(()) => return Ok(builder),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => failures.push_str(&format!(" ({name}: {error})")),
            }
        }
        let remedy = if failures.is_empty() { "install" } else { "start" };
        Err(Error::Failed(format!(
            "a Dockerfile needs Docker, Podman or Buildah on this machine; {remedy} one, or build elsewhere and use \
             --image-archive{failures}"
        )))
    }

    /// A program of another name is taken to have Docker's commands.
    pub fn new(program: PathBuf) -> Self {
        let file_name = program.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        let known = TOOLS.into_iter().find(|(name, _)| file_name.starts_with(*name));
        Self { program, tool: known.map_or(Tool::Docker, |(_, tool)| tool) }
    }

    /// Returns the image's archive in a file without a name. The builder's output goes to stderr.
    pub fn build(&self, build: &DockerBuild, architecture: &str, no_cache: bool) -> Result<File, Error> {
        let program = self.program.display();
        build.check_context_with(if self.tool == Tool::Docker { context::OF_DOCKER } else { context::OF_PODMAN })?;
        output::stderr_line(&output::clean(&format!("Building {build} for linux/{architecture} with {program}.")));
        // A concurrent build of the same file cannot move this tag.
        let tag = format!("{REPOSITORY}:saving-{:016x}", rand::random::<u64>());
        let status = self.build_command(build, architecture, no_cache, &tag).stdout(io::stderr()).status();
        let status =
            status.map_err(|error| Error::Failed(format!("cannot run `{program}`: {error}; check {VARIABLE}")))?;
        if !status.success() {
            let is_foreign = architecture != oci_architecture(env::consts::ARCH);
            let hint = if is_foreign { "; RUN needs an emulator such as QEMU for the nodes' processor" } else { "" };
            return Err(Error::Failed(format!("`{program} build` failed with the output above{hint}")));
        }
        let saved = self.save(&tag);
        if let Err(error) = run_quietly(self.command().arg("rmi").arg(&tag)) {
            output::warning(format_args!("cannot remove the temporary tag {tag}: {error}"));
        }
        saved.map_err(|error| {
            Error::Failed(format!("cannot save the image in `{}`: {error}", env::temp_dir().display()))
        })
    }

    pub fn build_command(&self, build: &DockerBuild, architecture: &str, no_cache: bool, tag: &str) -> Command {
        let mut command = self.command();
        command.arg("build").arg(format!("--platform=linux/{architecture}"));
        if self.tool != Tool::Docker {
            // Buildah caches no layers by default, and the OCI format ignores SHELL.
            command.args(["--layers", "--format=docker"]);
        }
        command.args(no_cache.then_some("--no-cache"));
        command.args(build.target.iter().map(|target| format!("--target={target}")));
        command.args(build.arguments.iter().map(|(name, value)| match value {
            Some(value) => format!("--build-arg={name}={value}"),
            None => format!("--build-arg={name}"),
        }));
        command.arg("--tag").arg(tag).arg("--tag").arg(cache_tag(build, architecture));
        command.arg("--file").arg(&build.file).arg(&build.context);
        command
    }

    fn save(&self, tag: &str) -> io::Result<File> {
        let archive = NamedTempFile::new()?;
        let mut command = self.command();
        match self.tool {
            // Docker's snap has a /tmp of its own.
            Tool::Docker => command.args(["save", tag]).stdout(archive.reopen()?),
            Tool::Podman => command.args(["save", "--quiet", "--output"]).arg(archive.path()).arg(tag),
            Tool::Buildah => {
                command.args(["push", "--quiet", tag]).arg(format!("docker-archive:{}", archive.path().display()))
            }
        };
        run_quietly(&mut command)?;
        File::open(archive.path())
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.stdin(Stdio::null());
        command
    }
}

/// Keeps the latest image of a build in the builder's store, so that the next build has the same layers.
fn cache_tag(build: &DockerBuild, architecture: &str) -> String {
    let inputs = format!("{:?}", (&build.file, &build.context, &build.target, architecture));
    format!("{REPOSITORY}:{:.16x}", Sha256::digest(inputs))
}

/// The error is the last line that `command` has printed.
fn run_quietly(command: &mut Command) -> io::Result<()> {
    let finished = command.output()?;
    if finished.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&finished.stderr);
    let last_line = stderr.trim().lines().next_back();
    Err(io::Error::other(last_line.map_or_else(|| finished.status.to_string(), str::to_owned)))
}
