//! Toolchains that a build or a container uses. Paths are as its sandbox sees them.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use protocol::toolchain::{PinnedToolchain, TOOLCHAINS_DIR, Tool};

use super::{
    store::Installation,
    tools::{facts, has_system_program},
    versions::{dotted, series},
};
use crate::backend::interpreters::{Interpreter, Language};

/// None of its toolchains is collected while it or a clone exists.
#[derive(Debug, Clone, Default)]
pub struct ToolchainSet(Vec<HeldToolchain>);

#[derive(Debug, Clone)]
pub struct HeldToolchain {
    pub pin: PinnedToolchain,
    pub program: PathBuf,
    pub prefix: PathBuf,
    /// The kind that it runs, if it is one of the host's interpreters.
    pub host_kind: Option<String>,
    /// The directory with its programs under their usual names.
    pub(super) bin: PathBuf,
    /// A directory of the host with further programs, which may belong to other tools.
    pub(super) shared_bin: Option<PathBuf>,
    pub(super) installation: Option<Arc<Installation>>,
}

impl ToolchainSet {
    pub(super) fn new(mut held: Vec<HeldToolchain>) -> Self {
        // Interpreters come first, because another toolchain may contain one as a dependency.
        held.sort_by_key(|toolchain| toolchain.pin.tool);
        Self(held)
    }

    /// Adds `toolchain` in place of any other of its tool.
    pub(super) fn replace(&mut self, toolchain: HeldToolchain) {
        let others = self.0.iter().filter(|other| other.pin.tool != toolchain.pin.tool);
        *self = Self::new(others.chain([&toolchain]).cloned().collect());
    }

    pub fn pins(&self) -> Vec<PinnedToolchain> {
        self.0.iter().map(|toolchain| toolchain.pin.clone()).collect()
    }

    pub fn get(&self, tool: Tool) -> Option<&HeldToolchain> {
        self.0.iter().find(|toolchain| toolchain.pin.tool == tool)
    }

    /// The directories that precede the system's in `PATH`.
    pub fn path(&self) -> Vec<String> {
        let own = self.0.iter().map(|toolchain| &toolchain.bin);
        let shared = self.0.iter().filter_map(|toolchain| toolchain.shared_bin.as_ref());
        own.chain(shared).map(|directory| directory.display().to_string()).collect()
    }

    /// Variables other than `PATH`.
    pub fn env(&self) -> Vec<(String, String)> {
        self.0.iter().flat_map(HeldToolchain::env).collect()
    }
}

impl HeldToolchain {
    pub(super) fn downloaded(pin: PinnedToolchain, installation: Arc<Installation>) -> Self {
        let prefix = Path::new(TOOLCHAINS_DIR).join(&installation.id);
        let bin = prefix.join("bin");
        let program = bin.join(facts(pin.tool).programs.first().unwrap_or(&""));
        Self { pin, program, prefix, host_kind: None, bin, shared_bin: None, installation: Some(installation) }
    }

    /// `None` unless it is Node.js or Python.
    pub fn interpreter(&self) -> Option<Interpreter> {
        let PinnedToolchain { tool, version, .. } = &self.pin;
        let language = match tool {
            Tool::NodeJs => Language::Node,
            Tool::Python => Language::Python,
            _ => return None,
        };
        let own_kind = || format!("{}:{}", tool.as_str(), dotted(&series(*tool, version)));
        let kind = self.host_kind.clone().unwrap_or_else(own_kind);
        Some(Interpreter { language, kind, program: self.program.clone(), prefix: self.prefix.clone() })
    }

    /// For a downloaded toolchain, these replace conda's activation scripts.
    fn env(&self) -> Vec<(String, String)> {
        let prefix = self.prefix.display().to_string();
        let set = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let is_downloaded = self.installation.is_some();
        match self.pin.tool {
            _ if !self.pin.programs.is_empty() => {
                self.installation.iter().flat_map(|it| it.variables.clone()).collect()
            }
            // Without this, node-gyp downloads the headers.
            Tool::NodeJs if is_downloaded || self.prefix.join("include/node/node.h").exists() => {
                // npm 11 warns about the older name. It comes with Node.js 24, and a host may have it with any.
                let is_recent = !is_downloaded || series(Tool::NodeJs, &self.pin.version) >= vec![24];
                vec![set(if is_recent { "npm_package_config_node_gyp_nodedir" } else { "npm_config_nodedir" }, &prefix)]
            }
            Tool::Java if is_downloaded => {
                // Older packages have the JDK at their top.
                let is_nested = self.installation.iter().any(|it| it.directory.join("lib/jvm/bin").exists());
                let home = if is_nested { "/lib/jvm" } else { "" };
                vec![set("JAVA_HOME", &format!("{prefix}{home}"))]
            }
            Tool::Java => vec![set("JAVA_HOME", &prefix)],
            // This Go's default C compiler is `/dev/null`.
            Tool::Go if is_downloaded => {
                vec![set("GOROOT", &format!("{prefix}/go")), set("CC", "cc"), set("CXX", "c++")]
            }
            // The host's compiler is preferred, because only it finds the host's libraries.
            Tool::Rust if is_downloaded && !has_system_program("cc") => {
                let arch = std::env::consts::ARCH;
                let [compiler, archiver] = ["gcc", "ar"].map(|name| format!("{arch}-conda-linux-gnu-{name}"));
                let linker = format!("CARGO_TARGET_{}_UNKNOWN_LINUX_GNU_LINKER", arch.to_uppercase());
                vec![set(&linker, &compiler), set("CC", &compiler), set("AR", &archiver)]
            }
            _ => Vec::new(),
        }
    }
}
