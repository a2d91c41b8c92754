//! Records the build date that `GET /api/v1` reports: `WHISP_BUILD_DATE` verbatim, else `SOURCE_DATE_EPOCH`, else the
//! current time. `src/api/openwhisk/info.rs` formats it. Also links the binaries of development builds so that they start quickly.

use std::{
    env,
    error::Error,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

/// A change in these recompiles the crate anyway, so renewing the date costs no extra build. Commits do not count.
const SOURCES: [&str; 8] = [
    "src",
    "common/base/src",
    "cluster/replication/src",
    "cluster/transport/src",
    "runtime/containers/src",
    "runtime/sandbox/src",
    "../protocol/src",
    "../raft-store/src",
];

fn main() -> Result<(), Box<dyn Error>> {
    if env::var_os("CARGO_FEATURE_SERVER").is_none() {
        // Without any directive, a change to any file of the package would rebuild the client.
        println!("cargo::rerun-if-changed=build.rs");
        return Ok(());
    }
    for directory in SOURCES {
        // Cargo takes a missing path for a changed one, and would recompile the crate in every build.
        if !Path::new(directory).is_dir() {
            return Err(format!("SOURCES lists `{directory}`, which does not exist").into());
        }
        println!("cargo::rerun-if-changed={directory}");
    }
    let date = variable("WHISP_BUILD_DATE").unwrap_or_default();
    if date.contains(char::is_control) {
        return Err("WHISP_BUILD_DATE must not contain control characters".into());
    }
    let seconds = match variable("SOURCE_DATE_EPOCH") {
        Some(text) => {
            text.parse().map_err(|_| format!("SOURCE_DATE_EPOCH must be seconds since 1970, not `{text}`"))?
        }
        None => now()?,
    };
    println!("cargo::rustc-env=WHISP_BUILD_TEXT={date}");
    println!("cargo::rustc-env=WHISP_BUILD_SECONDS={seconds}");
    // Every command, container and test starts a binary, and an unoptimized one has 400,000 relocations to apply.
    // Release builds stay position-independent, for address space randomization.
    if env::var("PROFILE")? == "debug" && env::var("TARGET")?.ends_with("linux-gnu") {
        println!("cargo::rustc-link-arg=-no-pie");
    }
    Ok(())
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    println!("cargo::rerun-if-env-changed={name}");
    env::var(name).ok().filter(|value| !value.is_empty())
}

#[expect(clippy::disallowed_methods, reason = "a build script cannot use the node's clock")]
fn now() -> Result<u32, Box<dyn Error>> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs().try_into()?)
}
