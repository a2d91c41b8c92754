//! Turns a file, an archive or a folder into the code of an action.

pub mod advice;
mod archive;
pub mod filter;
mod git_index;
pub mod native;
pub mod packed;
pub mod private;
pub mod project;
mod references;
mod script;
pub mod tokens;
pub mod variable_files;

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use whisp_plan::FileTree;
pub use whisp_plan::secret_files::IGNORE_FILE;
use whisp_public_api::languages::{self, Language, Preparation};

pub use self::archive::{Archive, LACKS_VARIABLE_FILES, Reason, Withheld, is_executable, some};
pub(crate) use self::archive::{read_chunks, temporary_file};
use crate::{Error, text};

/// The limit of `exec.code`. Base64 makes an archive a third larger, so archives can have 36 MB.
pub const MAX_CODE_BYTES: u64 = 48 << 20;
const MAX_ARCHIVE_BYTES: u64 = MAX_CODE_BYTES / 4 * 3;
/// The image that `--native` stands for.
pub const NATIVE_IMAGE: &str = "openwhisk/dockerskeleton";

/// OpenWhisk has a runtime for Ballerina, which is no language of Whisp's.
const BALLERINA: Language = Language {
    default_kind: "ballerina:default",
    extensions: &[],
    archive_extension: Some("balx"),
    entry_points: &[],
    preparation: Preparation::Precompiled,
    kinds: &[],
};

/// The code of an action.
#[derive(Debug, Clone)]
pub struct Code {
    /// The value of `exec.code`: source text, or an archive in base64.
    pub text: String,
    pub binary: bool,
    /// The kind that the file's extension or the folder's entry point suggests, such as `nodejs:default`.
    pub kind: Option<&'static str>,
    /// The targets of symbolic links that lead out of the folder. Their contents were copied into the archive.
    pub outside: Vec<PathBuf>,
    /// They name what the filter has withheld.
    pub warnings: Vec<String>,
}

impl Code {
    fn archive(bytes: &[u8], kind: Option<&'static str>) -> Self {
        Self { text: STANDARD.encode(bytes), binary: true, kind, outside: Vec::new(), warnings: Vec::new() }
    }
}

/// Loads a source file, an archive, an executable or a folder. The last two are zipped.
///
/// # Errors
/// [`Error::Usage`] if it is missing, unreadable or too large.
pub fn load(path: &Path) -> Result<Code, Error> {
    let mut archive = Archive::default();
    if path.is_dir() {
        archive.add(path, "")?;
        return archive.finish();
    }
    if path.metadata().is_ok_and(|metadata| metadata.len() > MAX_ARCHIVE_BYTES)
        && let Some(code) = load_large(path)?
    {
        return Ok(code);
    }
    // A file of any size gets the limit of its type.
    let bytes = text::read_prefix(path, MAX_CODE_BYTES + 1)?;
    let (kind, name) = (kind_of(path), path.display());
    let is_archive = matches!(extension(path).as_str(), "zip" | "jar" | "balx")
        || matches!(bytes.as_slice(), [b'P', b'K', 3, 4, ..] | [0x1f, 0x8b, ..]);
    if !is_archive {
        text::check_size(path, &bytes, MAX_CODE_BYTES)?;
    }
    if bytes.starts_with(native::ELF) {
        return archive::executable(&bytes);
    }
    if let Some(system) = native::foreign_system(&bytes) {
        return Err(Error::Usage(format!("File '{name}' was built for {system}; build it for Linux")));
    }
    if is_archive && bytes.len() as u64 > MAX_ARCHIVE_BYTES {
        let limit = MAX_ARCHIVE_BYTES >> 20;
        return Err(Error::Usage(format!(
            "File '{name}' exceeds the limit of {limit} MB for an archive that is not a zip; name its folder instead"
        )));
    }
    if is_archive {
        return Ok(Code::archive(&bytes, kind));
    }
    let mut text = text::decode_code(&bytes)
        .map_err(|_| Error::Usage(format!("File '{name}' is neither an archive nor UTF-8 text; save it as UTF-8")))?;
    // Languages accept CRLF, but the kernel and shells do not.
    if text.starts_with("#!") {
        text = text.replace("\r\n", "\n");
    }
    Ok(Code { text, binary: false, kind, outside: Vec::new(), warnings: Vec::new() })
}

/// `None` unless the file is a Linux executable or a zip.
fn load_large(path: &Path) -> Result<Option<Code>, Error> {
    let head = File::open(path).and_then(|mut file| native::head(&mut file));
    let head = head.map_err(|error| Error::unreadable(path, &error))?;
    if head.starts_with(native::ELF) {
        let mut archive = Archive::default();
        archive.add(path, "exec")?;
        archive.finish().map(Some)
    } else if head.starts_with(b"PK") {
        Ok(Some(Code::archive(&Archive::of_zip(path)?.divided()?, kind_of(path))))
    } else {
        Ok(None)
    }
}

/// Whether `path` is a folder or a zip file.
pub(crate) fn is_project(path: &Path) -> bool {
    path.is_dir() || extension(path) == "zip"
}

/// The name that stack traces should show for the code at `path`. Archives keep the names of their files.
pub fn trace_name(path: &Path) -> Option<&str> {
    let is_script = matches!(kind_of(path), Some("nodejs:default" | "python:default")) && !path.is_dir();
    path.file_name()?.to_str().filter(|_| is_script)
}

/// The kind that [`load`] would find for a file or a folder.
pub fn expected_kind(path: &Path) -> Option<&'static str> {
    if !path.is_dir() {
        return kind_of(path);
    }
    languages::entry_points().find(|(file, _)| path.join(file).exists()).map(|(_, kind)| kind)
}

/// The default kind for a file's extension.
pub fn kind_of(path: &Path) -> Option<&'static str> {
    let extension = extension(path);
    let has_extension = |it: &&Language| it.extensions.iter().chain(&it.archive_extension).any(|own| *own == extension);
    known_languages().find(has_extension).map(|language| language.default_kind)
}

fn known_languages() -> impl Iterator<Item = &'static Language> {
    languages::all().map(|(_, language)| language).chain([&BALLERINA])
}

/// The bytes of a stored `exec.code`, and the extension, with its dot or empty, of a file that [`load`] reads back.
///
/// # Errors
/// If binary code is not base64.
pub fn unpack(kind: &str, code: &str, binary: bool) -> Result<(Vec<u8>, String), Error> {
    let family = kind.split(':').next();
    let language = known_languages().find(|language| language.default_kind.split(':').next() == family);
    if !binary {
        let extension = language.and_then(|it| it.extensions.first()).map(|extension| format!(".{extension}"));
        return Ok((code.into(), extension.unwrap_or_default()));
    }
    let bytes = STANDARD.decode(code.replace(|c: char| c.is_ascii_whitespace(), ""));
    let bytes = bytes.map_err(|_| Error::Failed("The action's binary code is not valid base64".to_owned()))?;
    let fallback = if bytes.starts_with(&[0x1f, 0x8b]) { "tar.gz" } else { "zip" };
    Ok((bytes, format!(".{}", language.and_then(|it| it.archive_extension).unwrap_or(fallback))))
}

fn extension(path: &Path) -> String {
    path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase()
}

/// The files of `code`, if it is a zip in base64.
pub fn zip_tree(code: &str) -> Option<FileTree> {
    FileTree::zip(STANDARD.decode(code).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load_bytes(name: &str, bytes: &[u8]) -> Result<Code, Error> {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(name), bytes).unwrap();
        load(&folder.path().join(name))
    }

    #[test]
    fn files_are_text_or_archives() {
        for (name, bytes, text, kind) in [
            ("a.JS", &b"\xef\xbb\xbfx;\r\n"[..], "x;\r\n", Some("nodejs:default")),
            ("a.sh", b"#!/bin/sh\r\nx\r\n", "#!/bin/sh\nx\n", None),
            ("a.jar", b"abc", "YWJj", Some("java:default")),
            ("a.java", b"class A {}", "class A {}", Some("java:default")),
            ("a.tgz", b"\x1f\x8b\x08", "H4sI", None),
        ] {
            let code = load_bytes(name, bytes).unwrap();
            assert_eq!((code.text.as_str(), code.kind), (text, kind));
        }
        let huge = [&b"\x1f\x8b"[..], &vec![0; MAX_CODE_BYTES as usize]].concat();
        assert!(load_bytes("a.tar.gz", &huge).unwrap_err().to_string().contains("limit of 36 MB"));
        assert!(load_bytes("a.py", b"caf\xe9").unwrap_err().to_string().contains("save it as UTF-8"));
        assert!(load_bytes("tool", b"\x7fELF").unwrap().text.starts_with("UEsDB"));
    }

    #[test]
    fn saved_code_gets_the_extension_of_its_kind() {
        for (kind, binary, extension) in [
            ("nodejs:20", false, ".js"),
            ("nodejs:20", true, ".zip"),
            ("java:8", true, ".jar"),
            ("java:8", false, ".java"),
            ("blackbox", false, ""),
        ] {
            assert_eq!(unpack(kind, "YWJj", binary).unwrap().1, extension);
        }
        assert_eq!(unpack("python:3", "YW\nJj", true).unwrap().0, b"abc");
    }
}
