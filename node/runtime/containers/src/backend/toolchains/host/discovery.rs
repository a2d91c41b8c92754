//! Finds the host's compilers by their files, and the paths that sandboxes need of them.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use protocol::toolchain::Tool;

use crate::backend::{
    interpreters::real_program,
    runtimes::is_in_system,
    toolchains::{tools::facts, versions},
};

/// Where distributions keep all JDKs, of which only one is on `PATH`.
const JVM_DIR: &str = "/usr/lib/jvm";

/// The real paths of the main program of `tool` in `directories`. A version manager's shims are skipped.
pub(super) fn programs(tool: Tool, directories: &[PathBuf]) -> Vec<PathBuf> {
    let mut found: Vec<_> = directories.iter().filter_map(|directory| program_in(tool, directory)).collect();
    if found.iter().any(|program| program.starts_with(JVM_DIR)) {
        found.extend(entries(JVM_DIR.as_ref(), "").iter().filter_map(|home| program_in(tool, &home.join("bin"))));
    }
    let mut seen = std::collections::BTreeSet::new();
    found.retain(|program| seen.insert(program.clone()));
    found
}

fn program_in(tool: Tool, directory: &Path) -> Option<PathBuf> {
    let name = facts(tool).programs[0];
    let path = directory.join(name);
    if tool == Tool::Maven {
        return path.canonicalize().ok().filter(|script| script.with_file_name("m2.conf").exists());
    }
    let real = real_program(&path).ok()?;
    let prefix = real.parent()?.parent()?;
    match tool {
        Tool::Rust if !prefix.join("lib/rustlib").exists() || real.ends_with("rustup") => rustup_default(prefix),
        // The driver's name selects its mode.
        Tool::Swift => Some(real.with_file_name(name)).filter(|program| program.is_file()),
        // A JDK 8 has its runtime in a subdirectory.
        Tool::Java if prefix.ends_with("jre") => real_program(&prefix.with_file_name("bin").join(name)).ok(),
        Tool::Java => prefix.join("release").is_file().then_some(real),
        Tool::Go => prefix.join("pkg/tool").is_dir().then_some(real),
        _ => real.file_name()?.to_str()?.starts_with(name).then_some(real),
    }
}

/// The compiler of rustup's default toolchain. Its proxies are in `cargo_home`, beside the user's registry tokens.
fn rustup_default(cargo_home: &Path) -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let beside = cargo_home.with_file_name(".rustup");
    let homes = [variable("RUSTUP_HOME"), Some(beside), variable("HOME").map(|home| home.join(".rustup"))];
    homes.into_iter().flatten().find_map(|home| {
        let settings = fs::read_to_string(home.join("settings.toml")).ok()?;
        let name = settings.lines().find(|line| line.starts_with("default_toolchain"))?.split('"').nth(1)?;
        real_program(&entries(&home.join("toolchains"), name).first()?.join("bin/rustc")).ok()
    })
}

/// What a sandbox needs for `program` beyond the system directories. A prefix may be a home directory, and Maven's
/// `settings.xml` and PHP's pools may hold passwords, so only the named parts are mounted.
pub(super) fn mounts(tool: Tool, program: &Path, prefix: &Path) -> Vec<PathBuf> {
    let below = |root: &Path, parts: &[&str]| parts.iter().map(|part| root.join(part)).collect::<Vec<_>>();
    let etc = Path::new("/etc");
    let mut paths = match (tool, is_in_system(program)) {
        (Tool::Java, true) => entries(etc, "java"),
        (Tool::Maven, true) => below(etc, &["maven/m2.conf", "maven/logging", "m2.conf"]),
        (Tool::Php, true) => {
            let versions = entries(&etc.join("php"), "").into_iter();
            let debian = versions.flat_map(|version| below(&version, &["cli", "mods-available"]));
            debian.chain(below(etc, &["php.ini", "php.d", "php/php.ini", "php/conf.d"])).collect()
        }
        (Tool::Ruby, true) => vec!["/var/lib/gems".into()],
        (_, true) => Vec::new(),
        (Tool::Go, _) => below(prefix, &["VERSION", "go.env", "bin", "lib", "pkg", "src"]),
        (Tool::Java, _) => below(prefix, &["release", "bin", "conf", "include", "jmods", "jre", "lib"]),
        (Tool::Maven, _) => below(prefix, &["bin", "boot", "lib", "conf/logging"]),
        (Tool::Rust, _) => below(prefix, &["bin", "lib"]),
        (Tool::Swift | Tool::Php | Tool::Ruby, _) if prefix.join("lib").join(tool.as_str()).is_dir() => {
            below(prefix, &["bin", "include", "lib", "libexec", "share/swift", "etc/php.ini", "etc/conf.d"])
        }
        // Lone binaries, whose directory may hold anything.
        _ => facts(tool).programs.iter().map(|name| program.with_file_name(name)).chain([program.into()]).collect(),
    };
    paths.retain(|path| path.exists());
    paths
}

/// The entries of `directory` whose names begin with `start`, sorted.
pub(super) fn entries(directory: &Path, start: &str) -> Vec<PathBuf> {
    let all = directory.read_dir().into_iter().flatten().flatten();
    let wanted = all.filter(|entry| entry.file_name().to_string_lossy().starts_with(start));
    let mut paths: Vec<_> = wanted.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// Reads the version inside Maven's jar, because Debian leaves it out of the name.
pub(super) fn maven_version(prefix: &Path) -> Option<String> {
    let path = entries(&prefix.join("lib"), "maven-core").into_iter().next()?;
    let mut jar = zip::ZipArchive::new(fs::File::open(path).ok()?).ok()?;
    let properties = jar.by_name("META-INF/maven/org.apache.maven/maven-core/pom.properties").ok()?;
    let text = io::read_to_string(properties).ok()?;
    text.lines().find_map(|line| line.strip_prefix("version=")).and_then(versions::in_output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_toolchain_in_a_home_directory_is_mounted_without_its_neighbours() {
        let root = tempfile::tempdir().unwrap();
        let home = root.path().canonicalize().unwrap();
        let maven = ["m/bin/mvn", "m/bin/m2.conf", "m/conf/settings.xml", "m/conf/logging/a"];
        for file in ["bin/uv", "bin/php", "bin/go", "bin/private", "lib/private"].into_iter().chain(maven) {
            fs::create_dir_all(home.join(file).parent().unwrap()).unwrap();
            fs::copy("/bin/true", home.join(file)).unwrap();
        }
        std::os::unix::fs::symlink("private", home.join("bin/ruby")).unwrap();
        let mounted = |tool| {
            let found = programs(tool, &[home.join("bin"), home.join("m/bin")]);
            let mut paths: Vec<_> =
                found.iter().flat_map(|it| mounts(tool, it, it.ancestors().nth(2).unwrap())).collect();
            paths.dedup();
            paths
        };
        assert_eq!(mounted(Tool::Uv), [home.join("bin/uv")]);
        assert_eq!(mounted(Tool::Php), [home.join("bin/php")]);
        assert_eq!(mounted(Tool::Maven), [home.join("m/bin"), home.join("m/conf/logging")]);
        assert!(mounted(Tool::Go).is_empty() && mounted(Tool::Ruby).is_empty(), "shims are skipped");
    }
}
