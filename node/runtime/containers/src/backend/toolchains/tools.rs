//! What the node knows about each tool.

use std::path::Path;

use protocol::toolchain::{PinnedToolchain, Tool};

use crate::backend::runtimes::SEARCH_PATH;

pub(super) struct ToolFacts {
    pub title: &'static str,
    /// The programs that builds and containers find on `PATH`, the main one first.
    pub programs: &'static [&'static str],
    /// Its name in conda-forge, if that has a usable one.
    pub package: Option<&'static str>,
    /// How an operator installs it on the host.
    pub install: &'static str,
}

pub(super) fn facts(tool: Tool) -> ToolFacts {
    let (title, programs, package, install): (_, &[&str], _, _) = match tool {
        Tool::NodeJs => ("Node.js", &["node", "npm", "npx", "corepack"], Some("nodejs"), "apt install nodejs npm"),
        Tool::Bun => ("Bun", &["bun", "bunx"], Some("bun"), "from bun.sh"),
        Tool::Python => ("Python", &["python3"], Some("python"), "apt install python3-venv"),
        Tool::Uv => ("uv", &["uv", "uvx"], Some("uv"), "from docs.astral.sh/uv"),
        Tool::Go => ("Go", &["go", "gofmt"], Some("go-nocgo"), "apt install golang-go, or from go.dev"),
        Tool::Java => {
            ("Java", &["java", "javac", "jar", "keytool"], Some("openjdk"), "apt install default-jdk-headless")
        }
        Tool::Maven => ("Maven", &["mvn"], Some("maven"), "apt install maven"),
        Tool::Rust => ("Rust", &["rustc", "cargo", "rustdoc"], Some("rust"), "apt install cargo, or with rustup"),
        Tool::Swift => (
            "Swift",
            &["swiftc", "swift"],
            None,
            "apt install swiftlang swiftlang-dev libstdc++-14-dev binutils-gold on Debian 13, or from swift.org",
        ),
        Tool::Php => ("PHP", &["php"], None, "apt install php-cli"),
        Tool::Ruby => ("Ruby", &["ruby", "gem", "bundle"], None, "apt install ruby"),
        Tool::Programs => ("programs", &[], None, ""),
    };
    ToolFacts { title, programs, package, install }
}

/// Such as `Node.js 24.9.0` or `ffmpeg, sox`.
pub(super) fn title_of(pin: &PinnedToolchain) -> String {
    if pin.programs.is_empty() { format!("{} {}", facts(pin.tool).title, pin.version) } else { pin.programs.join(", ") }
}

/// Packages that are installed with the tool's own.
pub(super) fn extra_packages(tool: Tool) -> Vec<String> {
    Vec::from_iter((tool == Tool::Python).then(|| "pip".to_owned()))
}

/// Dependencies that are left out. Maven must run on the project's JDK.
pub(super) fn omitted_packages(tool: Tool) -> Vec<String> {
    Vec::from_iter((tool == Tool::Maven).then(|| "openjdk".to_owned()))
}

/// Whether every sandbox has the program `name` on its `PATH`.
pub fn has_system_program(name: &str) -> bool {
    SEARCH_PATH.split(':').any(|directory| Path::new(directory).join(name).is_file())
}
