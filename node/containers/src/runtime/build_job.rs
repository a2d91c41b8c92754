//! `whisp run-build`: unpacks an action's source, runs a build script on it and zips the result, all inside a sandbox.
//!
//! The zip's first entry is the source itself, uncompressed, so that one blob holds both what runs and what a client
//! reads back.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Cursor, Read, Seek, Write},
    os::{fd::FromRawFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
};

use protocol::ByteSize;
use rustix::io::{FdFlags, fcntl_setfd};
use whisp_sandbox::CODE_DIR;
use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

use super::archive::{self, Format, Limits};

/// The name of the first entry. It also marks unpacked code as built.
pub(crate) const SOURCE_ENTRY: &str = ".whisp-source";

const PLAN_FILE: &str = "/tmp/plan.json";
/// Twice as fast as the default level, and a few percent larger.
const COMPRESSION_LEVEL: i64 = 3;

/// Where the project comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Archive,
    /// A single TypeScript file.
    Text,
    /// It is mounted already.
    Mounted,
}

impl Source {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Archive => "archive",
            Self::Text => "text",
            Self::Mounted => "mounted",
        }
    }
}

/// `whisp run-build SOURCE MAX_BYTES PROGRAM [ARGUMENT…]`. Stdin has a plan on one line, then the source. The program
/// gets the plan's file as its last argument, and descriptor 3, which must be seekable, gets the zip.
pub(super) fn main(arguments: &[String]) -> ExitCode {
    let parsed = || {
        let [source, max_bytes, program, arguments @ ..] = arguments else { return None };
        let source = [Source::Archive, Source::Text, Source::Mounted].into_iter().find(|it| it.as_str() == source)?;
        Some((source, ByteSize(max_bytes.parse().ok()?), program, arguments))
    };
    let Some((source, max_output, program, arguments)) = parsed() else {
        eprintln!("usage: whisp run-build archive|text|mounted MAX_BYTES PROGRAM [ARGUMENT...] < INPUT 3> ZIP");
        return ExitCode::from(2);
    };
    run(source, max_output, Command::new(program).args(arguments)).unwrap_or_else(|error| {
        eprintln!("{error}");
        ExitCode::FAILURE
    })
}

fn run(source: Source, max_output: ByteSize, script: &mut Command) -> io::Result<ExitCode> {
    // SAFETY: whoever starts this program hands over descriptor 3, and nothing else here takes it.
    let output = unsafe { File::from_raw_fd(3) };
    fcntl_setfd(&output, FdFlags::CLOEXEC)?;
    let mut input = Vec::new();
    io::stdin().read_to_end(&mut input)?;
    let (plan, code) = input.split_at(memchr::memchr(b'\n', &input).map_or(input.len(), |end| end + 1));
    fs::write(PLAN_FILE, plan)?;
    // Build tools record absolute paths, so the project is where containers will have it.
    let root = Path::new(CODE_DIR);
    fs::create_dir_all(root)?;
    match source {
        Source::Archive => {
            let format = Format::of(code).ok_or_else(|| io::Error::other("the code is neither a zip nor a tar.gz"))?;
            archive::unpack(format, Cursor::new(code), root, Limits::default()).map_err(io::Error::other)?;
        }
        Source::Text => fs::write(root.join("index.ts"), code)?,
        Source::Mounted => {}
    }
    // The script has explained its own failure.
    if !script.arg(PLAN_FILE).current_dir(root).env("PWD", root).stdin(Stdio::null()).status()?.success() {
        return Ok(ExitCode::FAILURE);
    }
    pack(root, code, BufWriter::new(output), max_output, Limits::default())?;
    Ok(ExitCode::SUCCESS)
}

/// The source in `output`, a zip from `whisp run-build`, if it has `size` bytes.
pub fn source_in(output: &[u8], size: usize) -> Option<&[u8]> {
    // A local file header has the sizes of the data at 18, of the name at 26 and of the extra field at 28.
    let (header, rest) = output.split_first_chunk::<30>()?;
    let stored = u32::from_le_bytes([header[18], header[19], header[20], header[21]]);
    let [name, extra] = [26, 28].map(|at| usize::from(u16::from_le_bytes([header[at], header[at + 1]])));
    let is_source = stored as usize == size && rest.get(..name)? == SOURCE_ENTRY.as_bytes();
    rest.get(name + extra..)?.get(..size).filter(|_| is_source)
}

/// Zips `source` and the contents of `root`. Refuses what a node could not unpack within `limits`.
fn pack(root: &Path, source: &[u8], output: impl Write + Seek, max_output: ByteSize, limits: Limits) -> io::Result<()> {
    let too_large = |limit: String| {
        io::Error::other(format!(
            "the build's output exceeds {limit}; move what only the build needs to devDependencies, or delete it in \
             the build command"
        ))
    };
    let check_size = |size: u64| match size > max_output.bytes() {
        true => Err(too_large(format!("{} MB zipped (builds.max_output)", max_output.as_mib()))),
        false => Ok(()),
    };
    let mut zip = ZipWriter::new(output);
    // `DEFAULT` dates every entry 1980-01-01.
    let options = SimpleFileOptions::DEFAULT;
    zip.start_file(SOURCE_ENTRY, options.compression_method(CompressionMethod::Stored).unix_permissions(0o644))?;
    zip.write_all(source)?;
    let (mut entries, mut bytes) = (1, source.len() as u64);
    let mut pending = children(root)?;
    pending.retain(|path| *path != root.join(SOURCE_ENTRY));
    while let Some(path) = pending.pop() {
        let (relative, metadata) = (path.strip_prefix(root).unwrap_or(&path), path.symlink_metadata()?);
        let name = text(relative)?;
        entries += 1;
        bytes += if metadata.is_dir() { 0 } else { metadata.len() };
        if entries > limits.entries {
            return Err(too_large(format!("{} files", limits.entries)));
        } else if bytes > limits.bytes {
            return Err(too_large(format!("{} MB unpacked", limits.bytes >> 20)));
        } else if relative.iter().count() > limits.depth {
            return Err(too_large(format!("{} levels of directories", limits.depth)));
        }
        // Sockets and pipes are left out.
        if metadata.is_dir() {
            zip.add_directory(name, options.unix_permissions(0o755))?;
            pending.append(&mut children(&path)?);
        } else if metadata.is_symlink() {
            zip.add_symlink(name, text(&path.read_link()?)?, options.unix_permissions(0o777))?;
        } else if metadata.is_file() {
            let mode = if metadata.permissions().mode() & 0o111 == 0 { 0o644 } else { 0o755 };
            zip.start_file(name, options.compression_level(Some(COMPRESSION_LEVEL)).unix_permissions(mode))?;
            let copied = File::open(&path).and_then(|mut file| io::copy(&mut file, &mut zip));
            copied.map_err(|error| io::Error::other(format!("cannot pack {name}: {error}")))?;
        }
    }
    let mut output = zip.finish()?;
    output.flush()?;
    check_size(output.stream_position()?)
}

/// The entries of `directory`, the first name last.
fn children(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = directory.read_dir()?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort_unstable_by(|left, right| right.cmp(left));
    Ok(paths)
}

fn text(path: &Path) -> io::Result<&str> {
    path.to_str().ok_or_else(|| io::Error::other(format!("the name {} is not UTF-8", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn project() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("bin/empty")).unwrap();
        fs::write(root.path().join("bin/tool"), "#!/bin/sh\n").unwrap();
        fs::set_permissions(root.path().join("bin/tool"), fs::Permissions::from_mode(0o700)).unwrap();
        std::os::unix::fs::symlink("bin/tool", root.path().join("link")).unwrap();
        fs::write(root.path().join(SOURCE_ENTRY), "the user's own").unwrap();
        root
    }

    fn packed(root: &Path, max_output: ByteSize, limits: Limits) -> io::Result<Vec<u8>> {
        let mut output = Cursor::new(Vec::new());
        pack(root, b"source", &mut output, max_output, limits).map(|()| output.into_inner())
    }

    #[test]
    fn the_output_has_the_files_and_the_source() {
        let output = packed(project().path(), ByteSize::mib(1), Limits::default()).unwrap();
        assert_eq!(source_in(&output, 6), Some(&b"source"[..]));
        assert_eq!([source_in(&output, 5), source_in(&output[..45], 6), source_in(b"PK", 0)], [None; 3]);

        let into = tempfile::tempdir().unwrap();
        archive::unpack(Format::Zip, Cursor::new(output), into.path(), Limits::default()).unwrap();
        assert_eq!(into.path().join("link").read_link().unwrap(), Path::new("bin/tool"));
        assert_ne!(into.path().join("bin/tool").metadata().unwrap().permissions().mode() & 0o111, 0);
        assert!(into.path().join("bin/empty").is_dir());
    }

    #[test]
    fn every_limit_is_named() {
        let (root, enough, usual) = (project(), ByteSize::mib(1), Limits::default());
        for (max_output, limits, cause) in [
            (ByteSize(100), usual, "builds.max_output"),
            (enough, Limits { entries: 4, ..usual }, "4 files"),
            (enough, Limits { bytes: 15, ..usual }, "MB unpacked"),
            (enough, Limits { depth: 1, ..usual }, "levels"),
        ] {
            let error = packed(root.path(), max_output, limits).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
        assert!(packed(root.path(), enough, Limits { entries: 5, depth: 2, ..usual }).is_ok());
    }
}
