//! What Whisp knows about each language and tool. The other lists of languages derive from [`facts`].

use protocol::toolchain::Tool;

pub struct ToolFacts {
    pub title: &'static str,
    /// The programs that builds and containers find on `PATH`, the main one first.
    pub programs: &'static [&'static str],
    /// Its name in conda-forge, if that has a usable one.
    pub package: Option<&'static str>,
    /// Packages that are installed with its own, and dependencies that are left out.
    pub extra_packages: &'static [&'static str],
    pub omitted_packages: &'static [&'static str],
    /// How an operator installs it on the host.
    pub install: &'static str,
    /// Whether a version that was built with the host's installation runs only on nodes that have one.
    pub binds_to_host: bool,
    /// Set if functions can have it as their kind.
    pub language: Option<Language>,
}

pub struct Language {
    /// Such as `ruby:default`.
    pub default_kind: &'static str,
    /// Those of source files. The first is that of a saved file.
    pub extensions: &'static [&'static str],
    /// That of its own kind of archive.
    pub archive_extension: Option<&'static str>,
    /// The files that reveal the language of a folder, each with a rank. The lowest rank is the strongest evidence.
    pub entry_points: &'static [(u8, &'static str)],
    pub preparation: Preparation,
    /// The kinds that a node which builds accepts. The first is the default in a cluster without another for it.
    pub kinds: &'static [&'static str],
}

/// How a node that runs no images runs the source of a function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preparation {
    /// An interpreter of the host runs it, or one that a build downloads.
    Interpreted,
    /// A build turns it into a program. Its kinds are accepted even without the tool, so that the build can say what to
    /// install.
    Compiled,
    /// The node takes only an executable.
    Precompiled,
}

macro_rules! tools {
    ($($tool:ident => $facts:expr,)*) => {
        /// The tools that an operator can install.
        pub const TOOLS: &[Tool] = &[$(Tool::$tool),*];

        pub const fn facts(tool: Tool) -> &'static ToolFacts {
            match tool {
                $(Tool::$tool => &const { $facts },)*
                Tool::Programs => &const { ToolFacts::new("programs", &[], None, "") },
            }
        }
    };
}

tools! {
    NodeJs => ToolFacts {
        binds_to_host: true,
        language: Some(Language {
            default_kind: "nodejs:default",
            extensions: &["js", "cjs", "mjs", "ts", "cts", "mts"],
            archive_extension: None,
            entry_points: &[(1, "package.json"), (1, "index.js"), (3, "index.ts"), (3, "src/index.ts")],
            preparation: Preparation::Interpreted,
            kinds: &["nodejs:24", "nodejs:18", "nodejs:20", "nodejs:22", "nodejs:26"],
        }),
        ..ToolFacts::new("Node.js", &["node", "npm", "npx", "corepack"], Some("nodejs"), "apt install nodejs npm")
    },
    Bun => ToolFacts { binds_to_host: true, ..ToolFacts::new("Bun", &["bun", "bunx"], Some("bun"), "from bun.sh") },
    Python => ToolFacts {
        extra_packages: &["pip"],
        binds_to_host: true,
        language: Some(Language {
            default_kind: "python:default",
            extensions: &["py"],
            archive_extension: None,
            entry_points: &[(0, "__main__.py")],
            preparation: Preparation::Interpreted,
            kinds: &["python:3.13", "python:3.9", "python:3.10", "python:3.11", "python:3.12", "python:3.14"],
        }),
        ..ToolFacts::new("Python", &["python3"], Some("python"), "apt install python3-venv")
    },
    Uv => ToolFacts::new("uv", &["uv", "uvx"], Some("uv"), "from docs.astral.sh/uv"),
    Go => ToolFacts {
        language: Some(Language {
            default_kind: "go:default",
            extensions: &["go"],
            archive_extension: None,
            entry_points: &[(4, "go.mod"), (4, "main.go")],
            preparation: Preparation::Compiled,
            kinds: &["go:1.20", "go:1.21", "go:1.22", "go:1.23", "go:1.24", "go:1.25", "go:1.26"],
        }),
        ..ToolFacts::new("Go", &["go", "gofmt"], Some("go-nocgo"), "apt install golang-go, or from go.dev")
    },
    Java => ToolFacts {
        binds_to_host: true,
        language: Some(Language {
            default_kind: "java:default",
            extensions: &["java"],
            archive_extension: Some("jar"),
            entry_points: &[(6, "pom.xml"), (6, "Main.java")],
            preparation: Preparation::Compiled,
            kinds: &["java:8", "java:11", "java:17", "java:21", "java:25"],
        }),
        ..ToolFacts::new("Java", &["java", "javac", "jar", "keytool"], Some("openjdk"), "apt install default-jdk-headless")
    },
    Maven => ToolFacts {
        // Maven must run on the project's JDK.
        omitted_packages: &["openjdk"],
        ..ToolFacts::new("Maven", &["mvn"], Some("maven"), "apt install maven")
    },
    Rust => ToolFacts {
        language: Some(Language {
            default_kind: "rust:default",
            extensions: &["rs"],
            archive_extension: None,
            entry_points: &[],
            preparation: Preparation::Precompiled,
            kinds: &[],
        }),
        ..ToolFacts::new("Rust", &["rustc", "cargo", "rustdoc"], Some("rust"), "apt install cargo, or with rustup")
    },
    Swift => ToolFacts {
        binds_to_host: true,
        language: Some(Language {
            default_kind: "swift:default",
            extensions: &["swift"],
            archive_extension: None,
            entry_points: &[(5, "Package.swift"), (5, "main.swift")],
            preparation: Preparation::Compiled,
            kinds: &["swift:5.3", "swift:5.7"],
        }),
        ..ToolFacts::new(
            "Swift",
            &["swiftc", "swift"],
            None,
            "apt install swiftlang swiftlang-dev libstdc++-14-dev binutils-gold on Debian 13, or from swift.org",
        )
    },
    Php => ToolFacts {
        binds_to_host: true,
        language: Some(Language {
            default_kind: "php:default",
            extensions: &["php"],
            archive_extension: None,
            entry_points: &[(2, "index.php")],
            preparation: Preparation::Compiled,
            kinds: &["php:8.1", "php:8.2", "php:8.3", "php:8.4"],
        }),
        ..ToolFacts::new("PHP", &["php"], None, "apt install php-cli")
    },
    Ruby => ToolFacts {
        binds_to_host: true,
        language: Some(Language {
            default_kind: "ruby:default",
            extensions: &["rb"],
            archive_extension: None,
            entry_points: &[(2, "main.rb")],
            preparation: Preparation::Compiled,
            kinds: &["ruby:2.5", "ruby:2.6", "ruby:2.7", "ruby:3.0", "ruby:3.1", "ruby:3.2", "ruby:3.3", "ruby:3.4"],
        }),
        ..ToolFacts::new("Ruby", &["ruby", "gem", "bundle"], None, "apt install ruby")
    },
}

impl ToolFacts {
    const fn new(
        title: &'static str,
        programs: &'static [&'static str],
        package: Option<&'static str>,
        install: &'static str,
    ) -> Self {
        let (extra_packages, omitted_packages) = (&[], &[]);
        Self {
            title,
            programs,
            package,
            extra_packages,
            omitted_packages,
            install,
            binds_to_host: false,
            language: None,
        }
    }
}

/// The languages of functions, each with its tool.
pub fn all() -> impl Iterator<Item = (Tool, &'static Language)> {
    TOOLS.iter().filter_map(|tool| Some((*tool, facts(*tool).language.as_ref()?)))
}

/// The language of a kind such as `ruby:3.1`, or of its family.
pub fn of_kind(kind: &str) -> Option<(Tool, &'static Language)> {
    all().find(|(tool, _)| kind.split(':').next() == Some(tool.as_str()))
}

/// The tool that turns the source of `kind` into a program.
pub fn compiler_of(kind: &str) -> Option<Tool> {
    of_kind(kind).filter(|(_, language)| language.preparation == Preparation::Compiled).map(|(tool, _)| tool)
}

/// The files that reveal the language of a folder, each with its default kind. The strongest evidence is first.
pub fn entry_points() -> impl Iterator<Item = (&'static str, &'static str)> {
    let mut ranked: Vec<(u8, &str, &str)> = Vec::new();
    for (_, language) in all() {
        ranked.extend(language.entry_points.iter().map(|(rank, file)| (*rank, *file, language.default_kind)));
    }
    ranked.sort_by_key(|(rank, ..)| *rank);
    ranked.into_iter().map(|(_, file, kind)| (file, kind))
}
