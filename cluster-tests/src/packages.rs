//! Packages of npm, PyPI and Go, exactly those that the lock files in `packages/` name, fetched once per machine and kept
//! in `$WHISP_CACHE` (`~/.cache/whisp`), outside the clone. The npm sets are separate so that a test installs only what it
//! uses.

use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use whisp_testkit::cache;

fn locks() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/packages"))
}

/// The folder that contains `node_modules`.
///
/// # Errors
/// Why they could not be installed, in one line.
pub fn npm() -> Result<PathBuf, String> {
    install("npm", &["package.json", "package-lock.json"], |folder| npm_ci(locks(), folder))
}

/// The folder whose `node_modules` has the Serverless Framework and Adobe's library: about 800 packages.
///
/// # Errors
/// Why they could not be installed, in one line.
pub fn deployment_tools() -> Result<PathBuf, String> {
    let files = ["deploy/package.json", "deploy/package-lock.json"];
    install("npm-deploy", &files, |folder| npm_ci(&locks().join("deploy"), folder))
}

/// The folder whose `node_modules` has Composer.
///
/// # Errors
/// Why it could not be installed, in one line.
pub fn composer() -> Result<PathBuf, String> {
    let files = ["composer/package.json", "composer/package-lock.json"];
    install("npm-composer", &files, |folder| npm_ci(&locks().join("composer"), folder))
}

/// The folder whose `node_modules` has playwright-core, which drives the machine's Chromium.
///
/// # Errors
/// Why it could not be installed, in one line.
pub fn browser_driver() -> Result<PathBuf, String> {
    let files = ["browser/package.json", "browser/package-lock.json"];
    install("npm-browser", &files, |folder| npm_ci(&locks().join("browser"), folder))
}

/// The folder whose `node_modules` has oidc-provider, in the last major version that runs on Node.js 18.
///
/// # Errors
/// Why it could not be installed, in one line.
pub fn oidc_provider() -> Result<PathBuf, String> {
    install("npm-oidc", &["oidc/package.json", "oidc/package-lock.json"], |folder| {
        npm_ci(&locks().join("oidc"), folder)
    })
}

/// The folder whose `node_modules` has Adobe's client for state.
///
/// # Errors
/// Why it could not be installed, in one line.
pub fn adobe_state() -> Result<PathBuf, String> {
    install("npm-state", &["state/package.json", "state/package-lock.json"], |folder| {
        npm_ci(&locks().join("state"), folder)
    })
}

/// The folder whose `node_modules` has pg, the PostgreSQL client.
///
/// # Errors
/// Why it could not be installed, in one line.
pub fn postgres_client() -> Result<PathBuf, String> {
    install("npm-pg", &["pg/package.json", "pg/package-lock.json"], |folder| npm_ci(&locks().join("pg"), folder))
}

/// A `[runtimes]` table whose directory has the stock libraries of `kinds`, installed by the Whisp binary `program`.
/// `settings` are further keys of that table.
///
/// # Errors
/// Why they could not be installed, in one line.
pub fn stock_libraries(program: &Path, kinds: &[&str], settings: &str) -> Result<String, String> {
    // Whisp itself skips the sets that are current. The key keeps clones with other pins from replacing them.
    let pins = ["nodejs/package-lock.json", "python/requirements.txt", "python/optional.txt"];
    let pins = pins.map(|file| format!("../../node/runtime/libraries/{file}"));
    let folder = install("stock-libraries", &pins.each_ref().map(String::as_str), |_| Ok(()))?;
    let table = format!("[runtimes]\ndir = {folder:?}\n{settings}\n");
    let config = tempfile::NamedTempFile::new().and_then(|file| fs::write(&file, &table).map(|()| file));
    let config = config.map_err(|error| error.to_string())?;
    output(Command::new(program).args(["runtimes", "install"]).args(kinds).arg("--config").arg(config.path()))?;
    Ok(table)
}

/// Builds the Go program `source` with OpenWhisk's client library and returns the executable.
///
/// # Errors
/// Why Go or the modules are unavailable, in one line.
///
/// # Panics
/// If the source does not compile.
pub fn go_client(source: &str) -> Result<PathBuf, String> {
    let mut inputs = read_locks(&["go/go.mod", "go/go.sum"])?;
    inputs.extend(source.bytes());
    let folder = cache::directory("go-client", &inputs, |folder| {
        copy(&locks().join("go"), &["go.mod", "go.sum"], folder)?;
        fs::write(folder.join("main.go"), source).map_err(|error| error.to_string())?;
        let go = |arguments: &[&str]| {
            output(
                Command::new("go")
                    .args(arguments)
                    .current_dir(folder)
                    .env("GOCACHE", cache::root().join("go"))
                    .env("GOMODCACHE", cache::root().join("go-modules"))
                    .env("GOFLAGS", "-mod=readonly -modcacherw -buildvcs=false")
                    .env("GOTOOLCHAIN", "local")
                    .env("CGO_ENABLED", "0"),
            )
        };
        go(&["mod", "download"])?;
        go(&["build", "-o", "client", "."]).expect("the Go program compiles");
        Ok(())
    })?;
    Ok(folder.join("client"))
}

/// A folder `virtualenv`, as `virtualenv virtualenv && virtualenv/bin/pip install …` makes it with the machine's Python.
/// The returned path is that of the folder it lies in.
///
/// # Errors
/// Why it could not be made, in one line.
pub fn python() -> Result<PathBuf, String> {
    install("python", &["requirements.txt", "tools.txt"], |folder| {
        let requirements = locks().join("requirements.txt");
        let tools = locks().join("tools.txt");
        run(folder, "python3", ["-m", "venv", "tools"])?;
        let pip = folder.join("tools/bin/pip");
        let quiet =
            ["install", "--quiet", "--disable-pip-version-check", "--require-hashes", "--only-binary=:all:", "-r"];
        run(folder, &pip, quiet.iter().map(OsStr::new).chain([tools.as_os_str()]))?;
        run(folder, folder.join("tools/bin/virtualenv"), ["--quiet", "--no-download", "virtualenv"])?;
        let pip = folder.join("virtualenv/bin/pip");
        run(folder, &pip, quiet.iter().map(OsStr::new).chain([requirements.as_os_str()]))?;
        fs::remove_dir_all(folder.join("tools")).map_err(|error| error.to_string())
    })
}

/// The folder in which the shell `script`, which runs a project generator, has run.
///
/// # Errors
/// Why it failed, in one line.
pub fn generated(name: &str, script: &str) -> Result<PathBuf, String> {
    cache::directory(&format!("generated-{name}"), script.as_bytes(), |folder| {
        run(folder, "sh", ["-c", script]).map(drop)
    })
}

/// A folder below the cache, named by the content of `files`, filled by `fill` if it is not there.
fn install(what: &str, files: &[&str], fill: impl FnOnce(&Path) -> Result<(), String>) -> Result<PathBuf, String> {
    cache::directory(what, &read_locks(files)?, fill)
}

fn read_locks(files: &[&str]) -> Result<Vec<u8>, String> {
    let mut inputs = Vec::new();
    for file in files {
        inputs.extend(fs::read(locks().join(file)).map_err(|error| format!("{file}: {error}"))?);
    }
    Ok(inputs)
}

/// Installs the lock file of `project` in `folder`. Install scripts stay off: some of them report usage.
fn npm_ci(project: &Path, folder: &Path) -> Result<(), String> {
    copy(project, &["package.json", "package-lock.json"], folder)?;
    let quiet = ["--no-audit", "--no-fund", "--no-update-notifier", "--loglevel=error"];
    run(folder, "npm", ["ci", "--ignore-scripts"].into_iter().chain(quiet)).map(drop)
}

fn copy(from: &Path, files: &[&str], to: &Path) -> Result<(), String> {
    for file in files {
        fs::copy(from.join(file), to.join(file)).map_err(|error| format!("{file}: {error}"))?;
    }
    Ok(())
}

fn run<A: AsRef<OsStr>>(
    folder: &Path,
    program: impl AsRef<OsStr>,
    arguments: impl IntoIterator<Item = A>,
) -> Result<String, String> {
    output(Command::new(program).args(arguments).current_dir(folder))
}

/// The trimmed standard output of `command`, or its error output in one line.
fn output(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    Err(format!("{program} failed: {}", text.trim().replace('\n', "; ")))
}
