//! Chooses the package manager and its version, and knows its commands.

use serde_json::Value;

use super::{
    lockfile::{LockState, Lockfile},
    project::{MANIFESTS, PNPM_WORKSPACE, Package},
    steps::RegistryTool,
};
use crate::{FileTree, PlanRefusal, VersionRange, version::components};

pub(super) const MANAGERS: [&str; 4] = ["npm", "pnpm", "yarn", "bun"];
pub(super) const YARN_SETTINGS: &str = ".yarnrc.yml";

/// In order of precedence.
pub(super) const LOCKFILES: [(&str, &str); 6] = [
    ("npm", "npm-shrinkwrap.json"),
    ("npm", "package-lock.json"),
    ("pnpm", "pnpm-lock.yaml"),
    ("yarn", "yarn.lock"),
    ("bun", "bun.lock"),
    ("bun", "bun.lockb"),
];

/// Packages that do not work without their installation scripts, which pnpm 10 runs only on request.
const COMPILED_PACKAGES: [&str; 5] = ["bcrypt", "better-sqlite3", "sqlite3", "canvas", "node-pty"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ManagerKind {
    Npm,
    Pnpm,
    YarnClassic,
    /// Yarn from version 2.
    YarnBerry,
    Bun,
}

pub(super) struct PackageManager {
    pub kind: ManagerKind,
    /// A version or a range. Without one, npm and Bun are those of the toolchain.
    pub version: Option<String>,
    pub lockfile: Option<Lockfile>,
    /// Continues "because ...".
    pub reason: String,
    pub warnings: Vec<String>,
}

/// Which dependencies an installation has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InstallScope {
    Production,
    All,
}

impl PackageManager {
    pub fn choose(
        tree: &FileTree,
        root: &Package,
        members: &[Package],
        pnpm_workspace: &Value,
    ) -> Result<Self, PlanRefusal> {
        let mut warnings = Vec::new();
        let (declared, pinned) = declared(root, &mut warnings).unzip();
        let packages: Vec<&Package> = [root].into_iter().chain(members).collect();
        let (locked, lockfile) = choose_lockfile(tree, declared, &packages)?.unzip();
        let name = locked.or(declared).unwrap_or_else(|| implied(tree, root));
        let reason = match &lockfile {
            Some(lockfile) => format!("the project has {}", lockfile.file),
            None if name == "npm" => format!("{} lists dependencies", root.file),
            None => format!("the project is set up for {name}"),
        };
        if let Some(other) = declared.filter(|declared| *declared != name) {
            warnings.push(format!("`packageManager` names {other}, but {name} installs, because {reason}"));
        }
        if let Some(Lockfile { file, state: LockState::Lacks(package), .. }) = &lockfile {
            warnings.push(format!(
                "{file} has no suitable version of {package}, so the build resolves what is missing; run `{name} install` \
                 to update the file"
            ));
        }

        let pinned = pinned.flatten().filter(|_| declared == Some(name));
        let engine = root.manifest["engines"][name].as_str().and_then(VersionRange::npm).unwrap_or_default();
        let format = lockfile.as_ref().and_then(|lockfile| lockfile.format);
        let usual = match name {
            "pnpm" => Some(pnpm_version(format, &packages, pnpm_workspace)),
            "yarn" => Some(yarn_version(tree, lockfile.as_ref())?),
            _ => None,
        };
        let allows = |major: u64| engine.matches(&format!("{major}.999.0"));
        if name == "npm" && pinned.is_none() && !allows(10) && !allows(11) {
            warnings.push(format!(
                "`engines.npm` asks for {engine}, but npm comes with Node.js; set `packageManager` to choose another"
            ));
        }
        let version =
            pinned
                .or(usual
                    .map(|usual| if major(usual).is_some_and(allows) { usual.to_owned() } else { engine.to_string() }));
        let kind = match name {
            "pnpm" => ManagerKind::Pnpm,
            "yarn" if version.as_deref().and_then(major) <= Some(1) => ManagerKind::YarnClassic,
            "yarn" => ManagerKind::YarnBerry,
            "bun" => ManagerKind::Bun,
            _ => ManagerKind::Npm,
        };
        Ok(Self { kind, version, lockfile, reason, warnings })
    }

    pub fn program(&self) -> &'static str {
        match self.kind {
            ManagerKind::Npm => "npm",
            ManagerKind::Pnpm => "pnpm",
            ManagerKind::YarnClassic | ManagerKind::YarnBerry => "yarn",
            ManagerKind::Bun => "bun",
        }
    }

    pub fn major(&self) -> Option<u64> {
        major(self.version.as_deref()?)
    }

    /// The manager's own package, unless a toolchain has it.
    pub fn tool(&self) -> Option<RegistryTool> {
        let version = self.version.as_deref()?;
        Some(match self.kind {
            ManagerKind::Bun => return None,
            // The registry has only some releases of Yarn 2.
            ManagerKind::YarnBerry if self.major() == Some(2) => RegistryTool::new("yarn", "@yarnpkg/cli-dist", "2"),
            ManagerKind::YarnBerry => RegistryTool::new("yarn", "@yarnpkg/cli-dist", version),
            _ => RegistryTool::new(self.program(), self.program(), version),
        })
    }

    /// Yarn from version 2 ignores `scope`, and installs everything.
    pub fn install_command(&self, scope: InstallScope) -> String {
        use LockState::{Current, Lacks, WithoutPeers};
        use ManagerKind::{Bun, Npm, Pnpm, YarnBerry, YarnClassic};

        let command = match (self.kind, self.lockfile.as_ref().map(|lockfile| &lockfile.state)) {
            (Npm, Some(Current)) => "npm ci",
            (Npm, Some(WithoutPeers)) => "npm install --legacy-peer-deps",
            // It accepts the conflicts between peer dependencies that the lockfile already has.
            (Npm, Some(Lacks(_))) => "npm install --force",
            (Npm, _) => "npm install",
            (Pnpm, Some(Current)) => "pnpm install --frozen-lockfile",
            (Pnpm, Some(_)) => "pnpm install --no-frozen-lockfile",
            // Without a lockfile, the project may only ever have been installed by npm.
            (Pnpm, None) => "pnpm install --no-frozen-lockfile --shamefully-hoist",
            (YarnClassic, Some(Current)) => "yarn install --frozen-lockfile --non-interactive",
            (YarnClassic, _) => "yarn install --non-interactive",
            (YarnBerry, Some(Current)) => "yarn install --immutable",
            (YarnBerry, _) => "yarn install",
            (Bun, Some(Current)) => "bun install --frozen-lockfile",
            (Bun, _) => "bun install",
        };
        let [production, all] = match self.kind {
            Npm => [" --omit=dev", " --include=dev"],
            Pnpm => [" --prod", " --prod=false"],
            YarnClassic => [" --production", " --production=false"],
            YarnBerry => ["", ""],
            Bun => [" --omit=dev", ""],
        };
        format!("{command}{}", if scope == InstallScope::All { all } else { production })
    }

    /// The variables that the manager needs whenever it runs.
    pub fn environment(&self) -> &'static [(&'static str, &'static str)] {
        match self.kind {
            // pnpm would install again before a script, or ask a question.
            ManagerKind::Pnpm => {
                &[("pnpm_config_verify_deps_before_run", "false"), ("npm_config_confirm_modules_purge", "false")]
            }
            ManagerKind::YarnClassic => &[("YARN_IGNORE_ENGINES", "true")],
            // Containers run plain Node.js, which cannot resolve Plug'n'Play.
            ManagerKind::YarnBerry => &[("YARN_NODE_LINKER", "node-modules"), ("YARN_ENABLE_TELEMETRY", "0")],
            ManagerKind::Npm | ManagerKind::Bun => &[],
        }
    }

    /// The variable that moves the store from which the manager makes hard links.
    pub fn store_variable(&self) -> Option<&'static str> {
        match self.kind {
            ManagerKind::Pnpm if self.major() >= Some(11) => Some("pnpm_config_store_dir"),
            ManagerKind::Pnpm => Some("npm_config_store_dir"),
            ManagerKind::Bun => Some("BUN_INSTALL_CACHE_DIR"),
            _ => None,
        }
    }

    /// The command that runs a script with its `pre` and `post` scripts, which some versions of pnpm and Yarn skip.
    pub fn run(&self, package: &Package, script: &str) -> String {
        let has_hooks = ["pre", "post"].iter().any(|prefix| package.script(&format!("{prefix}{script}")).is_some());
        let skips_hooks =
            self.kind == ManagerKind::YarnBerry || self.kind == ManagerKind::Pnpm && self.major() < Some(9);
        format!("{} run {script}", if has_hooks && skips_hooks { "npm" } else { self.program() })
    }
}

/// The manager and the version in `packageManager` or `devEngines`.
fn declared(root: &Package, warnings: &mut Vec<String>) -> Option<(&'static str, Option<String>)> {
    let engine = &root.manifest["devEngines"]["packageManager"];
    let (name, version) = match root.manifest["packageManager"].as_str() {
        Some(text) => text.trim().split_once('@').unwrap_or((text, "")),
        None => (engine["name"].as_str()?, engine["version"].as_str().unwrap_or_default()),
    };
    let version = version.split('+').next().unwrap_or_default();
    let known = MANAGERS.into_iter().find(|known| *known == name);
    // Older versions of npm cannot read today's lockfiles.
    let is_usable = VersionRange::npm(version).is_some() && major(version) >= Some(if name == "npm" { 7 } else { 1 });
    if known.is_none() || !is_usable && !version.is_empty() {
        warnings.push(format!(
            "`packageManager` names {name} {version}, which builds cannot use; name a version such as pnpm@10.4.1"
        ));
    }
    Some((known?, is_usable.then(|| version.to_owned())))
}

/// The manager of a project that has neither a lockfile nor `packageManager`.
fn implied(tree: &FileTree, root: &Package) -> &'static str {
    let has_engine = |name: &str| root.manifest["engines"][name].is_string();
    if tree.has(PNPM_WORKSPACE) || root.file == MANIFESTS[1] {
        return "pnpm";
    }
    MANAGERS.into_iter().find(|name| has_engine(name)).unwrap_or("npm")
}

/// The lockfile of the `declared` manager, or else the first that is not outdated, or else the first.
fn choose_lockfile(
    tree: &FileTree,
    declared: Option<&str>,
    packages: &[&Package],
) -> Result<Option<(&'static str, Lockfile)>, PlanRefusal> {
    let mut present: Vec<_> = LOCKFILES.into_iter().filter(|(_, file)| tree.has(file)).collect();
    if present.iter().any(|(name, _)| Some(*name) == declared) {
        present.retain(|(name, _)| Some(*name) == declared);
    }
    let mut outdated = None;
    for (name, file) in present {
        let lockfile = Lockfile::read(tree, file, packages)?;
        let lacks_direct = matches!(&lockfile.state, LockState::Lacks(package) if packages[0].uses(package));
        // Whether Bun's binary lockfile is current is unknown.
        if !lacks_direct && file != "bun.lockb" {
            return Ok(Some((name, lockfile)));
        }
        outdated.get_or_insert((name, lockfile));
    }
    Ok(outdated)
}

fn pnpm_version(format: Option<u64>, packages: &[&Package], workspace: &Value) -> &'static str {
    let has_new_settings = workspace.as_object().is_some_and(|settings| settings.keys().any(|key| key != "packages"));
    let is_configured = has_new_settings || !packages[0].manifest["pnpm"].is_null();
    let compiles = packages.iter().any(|package| COMPILED_PACKAGES.iter().any(|name| package.needs(name)));
    match format {
        Some(..=5) => "7",
        Some(6) => "8",
        _ if compiles && !is_configured => "9",
        _ => "10",
    }
}

/// Yarn does not install from another format without rewriting it.
fn yarn_version(tree: &FileTree, lockfile: Option<&Lockfile>) -> Result<&'static str, PlanRefusal> {
    Ok(match lockfile.map(|lockfile| lockfile.format) {
        Some(Some(..=4)) => "2",
        Some(Some(5)) => "3.1",
        Some(Some(6)) => "3",
        Some(Some(8)) => "4.12",
        Some(Some(9)) => "4.14",
        Some(Some(_)) => "4",
        None if !tree.yaml(YARN_SETTINGS)?.is_null() => "4",
        _ => "1",
    })
}

/// The first number in a version or a range.
fn major(range: &str) -> Option<u64> {
    components(range.trim_start_matches(|c: char| !c.is_ascii_digit())).first().copied()
}
