//! Compiles a Go program with the user's own `go`, where a node cannot.

use std::{collections::BTreeMap, env, path::Path, process::Command};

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

/// Builds a static executable, which is the same for the same source. `architecture` is the node's, if it has told it.
pub(super) fn compile(
    folder: &Path,
    package: &str,
    architecture: Option<&str>,
    executable: &Path,
) -> Result<(), String> {
    let architecture = architecture.map(|name| match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    });
    // A Linux machine may be the node itself. The processor of another system says nothing about the node's.
    let is_chosen = cfg!(target_os = "linux") || env::var_os("GOARCH").is_some();
    let architecture = architecture.or((!is_chosen).then_some("amd64"));
    let mut go = Command::new("go");
    go.args(["build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o"]).arg(executable).arg(package);
    go.current_dir(folder).env("GOOS", "linux").env("CGO_ENABLED", "0").envs(architecture.map(|name| ("GOARCH", name)));
    let finished =
        go.output().map_err(|error| format!("cannot run `go`: {error}; install Go, or deploy a built executable"))?;
    if !finished.status.success() {
        output::stderr_line(&output::clean_lines(String::from_utf8_lossy(&finished.stderr).trim_end()));
        return Err(format!("`go build {package}` failed with the output above; cgo is off"));
    }
    let name = executable.file_name().unwrap_or_default().to_string_lossy();
    match FileTree::folder(executable.with_file_name("")).is_elf(&name) {
        true => Ok(()),
        false => Err(format!("`{package}` is not a main package; name one with --entry")),
    }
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
