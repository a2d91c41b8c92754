//! What differs between Linux, macOS and Windows. `unix` and `windows` define the same functions.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::{
    env,
    ffi::OsStr,
    path::{MAIN_SEPARATOR, Path, PathBuf},
    thread,
};

// These omit the `\\?\` that Windows puts before a real path, unless the path needs it.
pub use dunce::{canonicalize, simplified};
use icu_normalizer::ComposingNormalizerBorrowed;

#[cfg(unix)]
pub use self::unix::*;
#[cfg(windows)]
pub use self::windows::*;

/// That of the main thread on Linux and macOS. Windows gives it 1 MB.
const MAIN_STACK_BYTES: usize = 8 << 20;
/// A terminal discards the rest of a longer line.
const MAX_TYPED_BYTES: usize = 1023;

/// The answer to [`prompt_hidden`].
pub enum HiddenInput {
    /// It may end in a newline.
    Line(Vec<u8>),
    /// A long line, or several.
    TooLong,
    Cancelled,
}

/// As for `wsk`, `HOME` takes precedence over `USERPROFILE` on Windows.
///
/// Source: apache/openwhisk-cli `commands/property.go`; mitchellh/go-homedir `homedir.go`.
pub fn home_dir() -> Option<PathBuf> {
    env::var_os("HOME").filter(|home| !home.is_empty()).map(PathBuf::from).or_else(env::home_dir)
}

/// Whether `program`, the first word of a command line, is the command `name`.
pub fn is_invoked_as(program: &OsStr, name: &str) -> bool {
    let program = Path::new(program);
    if cfg!(windows) {
        return program.file_stem().is_some_and(|stem| stem.eq_ignore_ascii_case(name));
    }
    program.ends_with(name)
}

/// Whether this program was started under the name of one of OpenWhisk's tools, whose behaviour it then keeps.
pub fn is_wsk() -> bool {
    let program = std::env::args_os().next().unwrap_or_default();
    is_invoked_as(&program, "wsk") || is_invoked_as(&program, "wskdeploy")
}

/// Whether a person reads stdout. Scripts, and the users of `wsk`, get the output of `wsk`.
pub(crate) fn is_interactive() -> bool {
    std::io::IsTerminal::is_terminal(&std::io::stdout()) && !is_wsk()
}

/// `path` as a node spells it: with slashes, and without the decomposed accents of the macOS Finder.
pub fn slashed(path: &Path) -> String {
    let text = path.to_string_lossy().replace(MAIN_SEPARATOR, "/");
    if cfg!(target_os = "macos") { ComposingNormalizerBorrowed::new_nfc().normalize(&text).into_owned() } else { text }
}

/// Whether Windows takes the file `name`, such as `aux.js`, for a device.
pub fn is_device_name(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or(name).trim_end().to_ascii_lowercase();
    let port = stem.strip_suffix(|c: char| c.is_ascii_digit());
    matches!(stem.as_str(), "con" | "prn" | "aux" | "nul") || matches!(port, Some("com" | "lpt"))
}

/// Runs `main` with as much stack as it has on Linux.
///
/// # Panics
/// If `main` does, or no thread can be started.
pub fn with_main_stack<T: Send>(main: impl FnOnce() -> T + Send) -> T {
    if !cfg!(windows) {
        return main();
    }
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("main".to_owned()).stack_size(MAIN_STACK_BYTES);
        let thread = builder.spawn_scoped(scope, main).expect("a new process can start a thread");
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
