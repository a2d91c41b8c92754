//! The Git commit that a deployment records.

use std::{
    path::Path,
    process::{Command, Stdio},
};

const DIRTY: &str = "-dirty";
/// In characters.
const MAX_AUTHOR: usize = 100;

/// The commit of the files in `folder`, marked if they differ from it. `None` unless Git tracks one of them.
pub(crate) fn of(folder: &Path) -> Option<String> {
    let git = |arguments: &[&str]| git(folder, arguments);
    git(&["ls-tree", "HEAD"]).filter(|tracked| !tracked.is_empty())?;
    let head = git(&["rev-parse", "HEAD"])?;
    let changes = git(&["status", "--porcelain", "--untracked-files=normal", "--", "."])?;
    parse(&if changes.is_empty() { head } else { head + DIRTY }).ok()
}

/// The name of the author of the last commit.
pub(crate) fn author(folder: &Path) -> Option<String> {
    let name = git(folder, &["-c", "log.showSignature=false", "log", "-1", "--format=%an"])?;
    Some(name.chars().take(MAX_AUTHOR).collect())
}

fn git(folder: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // A refreshed index would look like a saved file to `whisp dev`.
    command.args(["--no-optional-locks", "-c", "core.fsmonitor=false"]).args(arguments);
    let finished = command.current_dir(folder).stdin(Stdio::null()).output().ok()?;
    finished.status.success().then(|| String::from_utf8_lossy(&finished.stdout).trim().to_owned())
}

pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    let hash = text.strip_suffix(DIRTY).unwrap_or(text);
    let is_hash = (7..=64).contains(&hash.len()) && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then(|| text.to_ascii_lowercase()).ok_or("expected a Git commit of 7 to 64 hexadecimal digits")
}

pub(super) fn abbreviated(commit: &str) -> String {
    let mark = if commit.ends_with(DIRTY) { DIRTY } else { "" };
    format!("{commit:.7}{mark}")
}

/// Whether `typed` is `commit`. Either may be abbreviated. Uncommitted changes must be asked for.
pub(super) fn matches(typed: &str, commit: &str) -> bool {
    let [one, other] = [typed, commit].map(|text| text.trim_end_matches(DIRTY));
    typed.ends_with(DIRTY) == commit.ends_with(DIRTY) && (one.starts_with(other) || other.starts_with(one))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_the_apps_own_folder_counts() {
        let repository = tempfile::tempdir().unwrap();
        let [app, untracked] = ["app", "untracked"].map(|name| repository.path().join(name));
        for folder in [&app, &untracked] {
            fs::create_dir(folder).unwrap();
            fs::write(folder.join("file"), "").unwrap();
        }
        for arguments in ["init -q", "add app", "-c user.name=a -c user.email=a@a.test commit -q --no-gpg-sign -m a"] {
            assert_eq!(of(&app), None);
            assert!(
                Command::new("git").args(arguments.split(' ')).current_dir(&repository).status().unwrap().success()
            );
        }
        let clean = of(&app).unwrap();
        assert_eq!((abbreviated(&clean).len(), of(&untracked)), (7, None));
        fs::write(app.join("new"), "").unwrap();
        assert_eq!(of(&app), Some(format!("{clean}-dirty")));
    }
}
