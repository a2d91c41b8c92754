//! Turns an action's code into the executable `exec` in the working directory.

use std::{
    env,
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
};

use crate::archive::{self, Format, Limits};

/// Name of the executable in the working directory.
pub(super) const EXECUTABLE: &str = "exec";

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Bytes of a file that the kernel reads to find its interpreter.
const HEAD_SIZE: u64 = 256;

/// Top-level entries that get a link in the container's directory. Each link takes memory.
const MAX_LINKS: usize = 1000;

/// Where the code of an action is.
pub(super) enum Code {
    /// An archive, an ELF file or a script.
    Inline(Vec<u8>),
    /// A directory into which the node has unpacked the archive.
    Prepared(PathBuf),
}

/// Installs `code` and changes to the directory that holds `exec`, which it returns. Errors are for the action's logs.
pub(super) fn install(code: Code) -> Result<PathBuf, String> {
    let home = env::current_dir().map_err(|error| format!("cannot find the working directory: {error}"))?;
    let root = match code {
        Code::Prepared(directory) => directory,
        Code::Inline(bytes) => write_inline(bytes, &home).map(|()| home.clone())?,
    };
    let entered = entry_directory(&root).and_then(env::set_current_dir).and_then(|()| env::current_dir());
    let directory = entered.map_err(|error| format!("cannot enter the action's directory: {error}"))?;
    if !Path::new(EXECUTABLE).is_file() {
        return Err("the archive holds no `exec`".to_owned());
    }
    make_runnable(&directory).map_err(|error| format!("cannot run `exec`: {error}"))?;
    if directory != home {
        link_entries(&directory, &home);
    }
    Ok(directory)
}

/// The image name that OpenWhisk's `-compile` records. Its Go programs may exit unless `__OW_EXECUTION_ENV` equals it.
pub(super) fn execution_environment() -> Option<String> {
    let name = String::from_utf8(head(Path::new("exec.env")).ok()?).ok()?;
    (!name.contains('\0')).then(|| name.trim().to_owned())
}

fn write_inline(code: Vec<u8>, directory: &Path) -> Result<(), String> {
    if let Some(format) = Format::of(&code) {
        let extracted = archive::extract(format, io::Cursor::new(code), directory, Limits::default());
        return extracted.map_err(|failure| failure.to_string());
    }
    if !code.starts_with(b"\x7fELF") && !is_script(&code) && foreign_system(&code).is_none() {
        return Err(
            "the code is neither an executable nor an archive that holds `exec`, and cannot be compiled here".into()
        );
    }
    fs::write(directory.join(EXECUTABLE), code).map_err(|error| format!("cannot write the action: {error}"))
}

/// `root`, or its only subdirectory if `exec` is not in `root`: zipping a folder on a desktop adds that level.
fn entry_directory(root: &Path) -> io::Result<PathBuf> {
    if root.join(EXECUTABLE).is_file() {
        return Ok(root.to_owned());
    }
    let mut directories = Vec::new();
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let name = entry.file_name();
        if entry.file_type()?.is_dir() && name != "__MACOSX" && !name.as_encoded_bytes().starts_with(b".") {
            directories.push(entry.path());
        }
    }
    Ok(<[PathBuf; 1]>::try_from(directories).map_or_else(|_| root.to_owned(), |[only]| only))
}

/// Makes `exec` executable and repairs a script saved on Windows. Writes only if needed, because a write copies a
/// prepared file into memory.
fn make_runnable(directory: &Path) -> io::Result<()> {
    let path = fs::canonicalize(EXECUTABLE)?;
    // `exec` is a link to a file that does not belong to the action.
    if !path.starts_with(directory) {
        return Ok(());
    }
    let head = head(&path)?;
    if let Some(system) = foreign_system(&head) {
        return Err(io::Error::other(format!(
            "it was built for {system}; build it for Linux on {}",
            env::consts::ARCH
        )));
    }
    if is_script(&head) && (head.starts_with(BYTE_ORDER_MARK) || first_line_has_crlf(&head)) {
        fs::write(&path, unix_script(&fs::read(&path)?))?;
    }
    let mode = fs::metadata(&path)?.permissions().mode();
    if mode & 0o100 == 0 {
        fs::set_permissions(&path, fs::Permissions::from_mode(mode | 0o755))?;
    }
    Ok(())
}

fn head(path: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    File::open(path)?.take(HEAD_SIZE).read_to_end(&mut head)?;
    Ok(head)
}

fn is_script(code: &[u8]) -> bool {
    code.strip_prefix(BYTE_ORDER_MARK).unwrap_or(code).starts_with(b"#!")
}

/// The operating system of a Mach-O or PE executable.
fn foreign_system(code: &[u8]) -> Option<&'static str> {
    match code {
        [0xcf, 0xfa, 0xed, 0xfe, ..] | [0xca, 0xfe, 0xba, 0xbe, ..] => Some("macOS"),
        [b'M', b'Z', 0x90 | 0x78, 0, ..] => Some("Windows"),
        _ => None,
    }
}

fn first_line_has_crlf(script: &[u8]) -> bool {
    memchr::memchr(b'\n', script).is_some_and(|end| script[..end].ends_with(b"\r"))
}

/// `script` without a byte order mark and, if its `#!` line ends in CRLF, with LF line endings.
fn unix_script(script: &[u8]) -> Vec<u8> {
    let script = script.strip_prefix(BYTE_ORDER_MARK).unwrap_or(script);
    if !first_line_has_crlf(script) {
        return script.to_vec();
    }
    let mut converted = Vec::with_capacity(script.len());
    for line in script.split_inclusive(|byte| *byte == b'\n') {
        match line.strip_suffix(b"\r\n") {
            Some(text) => converted.extend(text.iter().chain(b"\n")),
            None => converted.extend(line),
        }
    }
    converted
}

/// Links the entries of `directory` into `home`. `openwhisk/dockerskeleton` unpacks into `/action`, so scripts name
/// their files by that path.
fn link_entries(directory: &Path, home: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten().take(MAX_LINKS) {
        // The name may be taken; the action still finds the file in its working directory.
        let _ = symlink(entry.path(), home.join(entry.file_name()));
    }
}
