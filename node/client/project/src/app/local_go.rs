//! Compiles a Go program with the user's own `go`, where a node cannot.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::Path,
    process::Command,
};

use glob::Pattern;
use whisp_client::output;
use whisp_plan::{FileTree, LocalBuild};

pub(super) fn is_installed() -> bool {
    environment(Path::new("/")).is_some()
}

/// Why the program in `folder` depends on this machine's Go settings, if it does. Continues "because ...".
pub(super) fn dependence(folder: &Path, target: &LocalBuild) -> Option<String> {
    let variables = environment(folder)?;
    let value = |name: &str| variables.get(name).map_or("", String::as_str);
    let workspace = Path::new(value("GOWORK"));
    if workspace.is_absolute() && !workspace.canonicalize().ok()?.starts_with(folder.canonicalize().ok()?) {
        return Some("its go.work is outside the folder".to_owned());
    }
    if value("GOFLAGS").contains("-tags") || !value("GOEXPERIMENT").is_empty() {
        return Some("GOFLAGS or GOEXPERIMENT changes the program".to_owned());
    }
    let is_private =
        |module: &&String| ["GOPRIVATE", "GONOPROXY"].iter().any(|name| matches_prefix(value(name), module));
    target.modules.iter().find(is_private).map(|module| format!("the module {module} is private"))
}

fn environment(folder: &Path) -> Option<BTreeMap<String, String>> {
    let mut go = Command::new("go");
    go.args(["env", "-json", "GOWORK", "GOFLAGS", "GOEXPERIMENT", "GOPRIVATE", "GONOPROXY"]);
    // Otherwise `go` would first download the version that the module names.
    go.env("GOTOOLCHAIN", "local");
    serde_json::from_slice(&go.current_dir(folder).output().ok()?.stdout).ok()
}

/// Whether one of the comma-separated `patterns` matches the first segments of `module`.
fn matches_prefix(patterns: &str, module: &str) -> bool {
    patterns.split(',').map(|pattern| pattern.trim_end_matches('/')).any(|pattern| {
        let prefix: Vec<&str> = module.split('/').take(pattern.split('/').count()).collect();
        Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(&prefix.join("/")))
    })
}

/// Fails if `package` would be another program without cgo, which [`compile`] turns off. Such a program often compiles,
/// and fails only when it runs.
pub(super) fn check_without_cgo(folder: &Path, package: &str, architecture: Option<&str>) -> Result<(), String> {
    let sources = |cgo: &str| {
        let format = "{{if not .Standard}}{{.ImportPath}} {{.GoFiles}} {{.CgoFiles}}{{end}}";
        let mut go = for_node(folder, architecture);
        go.args(["list", "-e", "-deps", "-buildvcs=false", "-f", format, package]).env("CGO_ENABLED", cgo);
        run(&mut go, &format!("go list {package}"))
    };
    let (with_cgo, without_cgo) = (sources("1")?, sources("0")?);
    let unchanged: BTreeSet<&str> = without_cgo.lines().collect();
    // A package follows its imports, so the last difference is a cause and no consequence.
    let Some(line) = with_cgo.lines().rfind(|line| !unchanged.contains(line)) else { return Ok(()) };
    let user = line.split(' ').next().unwrap_or(line);
    Err(format!(
        "`{user}` uses cgo, which only a node's build has. Deploy a Linux executable that you have built, or use \
         --dockerfile. If the program works without cgo, give the app the variable CGO_ENABLED=0"
    ))
}

/// Builds a static executable, which is the same for the same source.
pub(super) fn compile(
    folder: &Path,
    package: &str,
    architecture: Option<&str>,
    executable: &Path,
) -> Result<(), String> {
    let mut go = for_node(folder, architecture);
    go.args(["build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o"]).arg(executable).arg(package);
    run(go.env("CGO_ENABLED", "0"), &format!("go build {package}"))?;
    let name = executable.file_name().unwrap_or_default().to_string_lossy();
    match FileTree::folder(executable.with_file_name("")).is_elf(&name) {
        true => Ok(()),
        false => Err(format!("`{package}` is not a main package; name one with --entry")),
    }
}

/// `architecture` is the node's, if it has told it.
fn for_node(folder: &Path, architecture: Option<&str>) -> Command {
    let architecture = architecture.map(|name| match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    });
    // A Linux machine may be the node itself. The processor of another system says nothing about the node's.
    let is_chosen = cfg!(target_os = "linux") || env::var_os("GOARCH").is_some();
    let architecture = architecture.or((!is_chosen).then_some("amd64"));
    let mut go = Command::new("go");
    go.current_dir(folder).env("GOOS", "linux").envs(architecture.map(|name| ("GOARCH", name)));
    go
}

/// Returns the standard output. Errors call the command `name`.
fn run(go: &mut Command, name: &str) -> Result<String, String> {
    let finished =
        go.output().map_err(|error| format!("cannot run `go`: {error}; install Go, or deploy a built executable"))?;
    if !finished.status.success() {
        output::stderr_line(&output::clean_lines(String::from_utf8_lossy(&finished.stderr).trim_end()));
        return Err(format!("`{name}` failed with the output above"));
    }
    Ok(String::from_utf8_lossy(&finished.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_patterns_match_whole_segments() {
        for (patterns, expected) in
            [("*.corp.test", true), ("a,git.corp.test/team/", true), ("git.corp.test/te", false), ("", false)]
        {
            assert_eq!(matches_prefix(patterns, "git.corp.test/team/shop"), expected, "{patterns}");
        }
    }
}
