//! The toolchains that the operator installed on the host.
//!
//! Each gets a directory of links with its programs' usual names. `/usr/bin` cannot take that place in `PATH`: it may
//! have only `python3.11`, and it would hide the other toolchains of a build.

mod discovery;

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs, io,
    os::unix::fs::{MetadataExt, symlink},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    },
};

use protocol::toolchain::{PinnedToolchain, TOOLCHAINS_DIR, Tool};
use whisp_base::task;
use whisp_public_api::languages::TOOLS;

use super::{
    held::HeldToolchain,
    store::{HOST_DIR, create_readable, remove_tree},
    tools::{facts, has_system_program},
    versions::{self, series},
};
use crate::backend::{
    interpreters::{Found, Language, probe},
    runtimes::{Runtimes, is_in_system, sandbox_problem},
};

pub(super) struct HostToolchains {
    /// In the order of the search path.
    all: Vec<HostToolchain>,
    mounts: BTreeSet<PathBuf>,
    pub problems: Vec<String>,
}

pub(super) struct HostToolchain {
    pub tool: Tool,
    pub program: PathBuf,
    prefix: PathBuf,
    /// Set for the interpreter of a kind.
    interpreter: Option<Found>,
    /// A program without which most builds fail.
    pub lacks: Option<&'static str>,
    /// Its directory of links, as sandboxes see it.
    links: PathBuf,
    /// Read at the first use, because some programs take a second to tell it.
    version: OnceLock<String>,
    /// The `ctime` of the program when its series was last checked.
    checked_ctime: AtomicI64,
    /// Set if the program has become one of another series, as `/usr/bin/node` does in a system upgrade.
    is_superseded: AtomicBool,
}

impl HostToolchains {
    /// Writes the links below `mounted`, which sandboxes see as [`TOOLCHAINS_DIR`].
    pub fn find(runtimes: &Runtimes, search_path: &OsStr, mounted: &Path, sandboxed: bool) -> io::Result<Self> {
        let mut host = Self { all: Vec::new(), mounts: BTreeSet::new(), problems: Vec::new() };
        for found in runtimes.found() {
            let tool = if found.interpreter.language == Language::Node { Tool::NodeJs } else { Tool::Python };
            host.all.push(HostToolchain::new(tool, found.interpreter.program.clone(), Some(found.clone())));
        }
        let directories = runtimes.directories(search_path);
        for tool in TOOLS.iter().copied().filter(|tool| !matches!(tool, Tool::NodeJs | Tool::Python)) {
            for program in discovery::programs(tool, &directories) {
                if let Some(problem) = sandbox_problem(facts(tool).title, &program).filter(|_| sandboxed) {
                    host.problems.push(problem);
                    continue;
                }
                let toolchain = HostToolchain::new(tool, program, None);
                host.mounts.extend(discovery::mounts(tool, &toolchain.program, &toolchain.prefix));
                host.all.push(toolchain);
            }
        }
        remove_tree(&mounted.join(HOST_DIR));
        create_readable(&mounted.join(HOST_DIR))?;
        let inside = if sandboxed { Path::new(TOOLCHAINS_DIR) } else { mounted };
        for (index, toolchain) in host.all.iter_mut().enumerate() {
            let of_kind = toolchain.kind().map(links_name);
            let name = of_kind.unwrap_or_else(|| format!("{}.{index}", toolchain.tool.as_str()));
            toolchain.write_links(&mounted.join(HOST_DIR).join(&name))?;
            toolchain.links = inside.join(HOST_DIR).join(name);
        }
        Ok(host)
    }

    pub fn mounts(&self) -> impl Iterator<Item = &PathBuf> {
        self.mounts.iter()
    }

    pub fn of(&self, tool: Tool) -> impl Iterator<Item = &HostToolchain> {
        self.all.iter().filter(move |toolchain| toolchain.tool == tool)
    }

    /// The kinds that had an interpreter when the node started.
    pub fn initial_kinds(&self) -> impl Iterator<Item = &str> {
        self.all.iter().filter_map(HostToolchain::kind)
    }

    /// Those of them that still have it. Blocks.
    pub fn present_kinds(&self) -> Vec<&str> {
        self.of(Tool::NodeJs).filter(|it| !it.is_mapped()).for_each(HostToolchain::check_series);
        self.all.iter().filter_map(|it| it.kind().filter(|_| it.is_present())).collect()
    }

    /// The working toolchains of `tool`, the preferred one for an action of `kind` first.
    pub async fn candidates(self: &Arc<Self>, tool: Tool, kind: &str) -> Vec<&HostToolchain> {
        if self.of(tool).any(|toolchain| toolchain.version().is_empty()) {
            let host = Arc::clone(self);
            // A toolchain whose version stays unknown is left out below.
            let _ = task::blocking(move || host.of(tool).for_each(HostToolchain::read_version)).await;
        }
        let mut found: Vec<_> = self.of(tool).filter(|it| !it.version().is_empty() && it.is_present()).collect();
        found.sort_by_key(|it| it.kind().map(|own| (own != kind, versions::rank(tool, it.version()))));
        found
    }

    /// A toolchain that runs what `pin` built. Hosts are upgraded in place, so the version may differ.
    pub async fn compatible(self: &Arc<Self>, pin: &PinnedToolchain, kind: &str) -> Option<&HostToolchain> {
        let wanted = series(pin.tool, &pin.version);
        if matches!(pin.tool, Tool::NodeJs | Tool::Python) {
            // Native modules fit only one series, which is known without starting the interpreter.
            let fits = |it: &&HostToolchain| it.interpreter.iter().any(|it| series(pin.tool, &it.version) == wanted);
            let same_series =
                self.of(pin.tool).filter(fits).filter(|it| it.is_present()).min_by_key(|it| it.kind() != Some(kind));
            return same_series.or_else(|| self.of(pin.tool).find(|it| it.kind() == Some(kind) && it.is_mapped()));
        }
        let candidates = self.candidates(pin.tool, kind).await.into_iter();
        candidates.filter(|it| series(pin.tool, it.version()) >= wanted).min_by_key(|it| series(pin.tool, it.version()))
    }
}

impl HostToolchain {
    fn new(tool: Tool, program: PathBuf, interpreter: Option<Found>) -> Self {
        let prefix = program.ancestors().nth(2).unwrap_or(Path::new("/")).to_owned();
        let is_beside = |name| program.with_file_name(name).is_file();
        let lacks = match tool {
            Tool::NodeJs if !is_beside("npm") && !has_system_program("npm") => Some("npm"),
            Tool::Java if !is_beside("javac") => Some("javac"),
            Tool::Rust if !is_beside("cargo") => Some("cargo"),
            Tool::Rust if !has_system_program("cc") => Some("cc"),
            _ => None,
        };
        let checked_ctime = AtomicI64::new(program.metadata().map_or(0, |file| file.ctime()));
        let (links, version, is_superseded) = Default::default();
        Self { tool, program, prefix, interpreter, lacks, links, version, checked_ctime, is_superseded }
    }

    fn is_present(&self) -> bool {
        !self.is_superseded.load(Relaxed) && self.program.is_file()
    }

    /// Asks an interpreter for its version if its file has changed. Blocks.
    fn check_series(&self) {
        let (Some(found), Ok(file)) = (&self.interpreter, self.program.metadata()) else { return };
        if file.ctime() == self.checked_ctime.load(Relaxed) {
            return;
        }
        // In the middle of an upgrade, it may lack its libraries. The next check then asks again.
        let Some(version) = probe(&self.program, &["--version"]).as_deref().and_then(versions::in_output) else {
            return;
        };
        self.is_superseded.store(series(self.tool, &version) != series(self.tool, &found.version), Relaxed);
        self.checked_ctime.store(file.ctime(), Relaxed);
    }

    pub fn kind(&self) -> Option<&str> {
        self.interpreter.as_ref().map(|found| found.interpreter.kind.as_str())
    }

    /// Whether the operator chose it for the kind of another series.
    fn is_mapped(&self) -> bool {
        self.interpreter.iter().any(|found| {
            let (_, named) = found.interpreter.kind.split_once(':').unwrap_or_default();
            series(self.tool, named) != series(self.tool, &found.version)
        })
    }

    /// Empty until [`HostToolchains::candidates`] has read it.
    pub fn version(&self) -> &str {
        self.version.get().map_or("", String::as_str)
    }

    pub fn hold(&self, pin: PinnedToolchain) -> HeldToolchain {
        let has_own_bin = self.interpreter.is_some() && !is_in_system(&self.program);
        HeldToolchain {
            pin,
            program: self.program.clone(),
            prefix: self.prefix.clone(),
            host_kind: self.kind().map(str::to_owned),
            bin: self.links.clone(),
            shared_bin: self.program.parent().filter(|_| has_own_bin).map(Path::to_owned),
            installation: None,
        }
    }

    fn write_links(&self, directory: &Path) -> io::Result<()> {
        create_readable(directory)?;
        let programs = facts(self.tool).programs;
        symlink(&self.program, directory.join(programs[0]))?;
        if self.tool == Tool::Python {
            symlink(&self.program, directory.join("python"))?;
        }
        for name in programs[1..].iter().filter(|name| self.program.with_file_name(name).is_file()) {
            symlink(self.program.with_file_name(name), directory.join(name))?;
        }
        Ok(())
    }

    /// Blocks.
    fn read_version(&self) {
        if self.version.get().is_some() {
            return;
        }
        let read = |name| fs::read_to_string(self.prefix.join(name)).ok();
        let ask = |argument| probe(&self.program, &[argument]).as_deref().and_then(versions::in_output);
        let version = match self.tool {
            Tool::NodeJs => self.interpreter.as_ref().map(|found| found.version.clone()),
            Tool::Java => read("release").as_deref().and_then(versions::in_java_release),
            Tool::Go => read("VERSION").as_deref().and_then(versions::in_output).or_else(|| ask("version")),
            // `mvn` does not start on a host without Java, and leaves files in /tmp.
            Tool::Maven => discovery::maven_version(&self.prefix).or_else(|| ask("--version")),
            _ => ask("--version"),
        };
        if let Some(version) = version {
            self.version.get_or_init(|| version);
        }
    }
}

/// A virtual environment records its interpreter's link, so the directory has the same name on every node.
pub(super) fn links_name(kind: &str) -> String {
    kind.replace(':', "-")
}
