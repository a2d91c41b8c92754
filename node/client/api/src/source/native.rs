//! Recognizes machine code that was built for the user's computer instead of a node.

use std::io::{self, Cursor, Read};

use base64::{Engine, engine::general_purpose::STANDARD};
use whisp_plan::paths::{file_name, has_extension};
use zip::ZipArchive;

use super::{Code, IGNORE_FILE};

pub(super) const ELF: &[u8] = b"\x7fELF";
/// How much of a file tells what it is.
pub const HEAD_BYTES: u64 = 32;

pub(super) fn head(content: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    content.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
}

/// The operating system of a Mach-O or PE file that starts with `head`.
pub fn foreign_system(head: &[u8]) -> Option<&'static str> {
    match head {
        // A universal binary counts its processors where a Java class has its version, which is at least 45.
        [0xcf, 0xfa, 0xed, 0xfe, ..] | [0xca, 0xfe, 0xba, 0xbe, 0, 0, 0, 1..45, ..] => Some("macOS"),
        [b'M', b'Z', _, 0, ..] => Some("Windows"),
        _ => None,
    }
}

/// The processor of an ELF file, if it is one that nodes run on.
pub fn architecture(head: &[u8]) -> Option<&'static str> {
    match head.get(18..20).filter(|_| head.starts_with(ELF))? {
        [62, 0] => Some("x86_64"),
        [183, 0] => Some("aarch64"),
        _ => None,
    }
}

/// A warning if `code` has compiled modules of Node.js or Python, and none is for Linux.
pub fn foreign_module_warning(code: &Code) -> Option<String> {
    let mut zip = ZipArchive::new(Cursor::new(STANDARD.decode(&code.text).ok()?)).ok()?;
    let mut foreign = None;
    for index in 0..zip.len() {
        let name = zip.name_for_index(index)?.ok()?.to_string();
        // File watchers load fsevents only on macOS.
        if !has_extension(&name, &["node", "pyd", "so"]) || file_name(&name) == "fsevents.node" {
            continue;
        }
        let mut head = Vec::new();
        zip.by_index(index).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
        if head.starts_with(ELF) {
            return None;
        }
        foreign = foreign.or(foreign_system(&head).map(|system| (name, system)));
    }
    let (name, system) = foreign?;
    Some(format!(
        "`{name}` was built for {system}, so a node cannot load it; list the installed packages in {IGNORE_FILE} to \
         have the host install them"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::load;

    #[test]
    fn modules_for_another_system_are_named_unless_linux_has_its_own() {
        let folder = tempfile::tempdir().unwrap();
        let warning_with = |name: &str, bytes: &[u8]| {
            std::fs::write(folder.path().join(name), bytes).unwrap();
            foreign_module_warning(&load(folder.path()).unwrap())
        };
        assert_eq!(warning_with("fsevents.node", b"\xcf\xfa\xed\xfe"), None);
        assert_eq!(warning_with("setup.exe", b"MZ\x90\0"), None);
        assert!(warning_with("a.node", b"MZ\x90\0").unwrap().starts_with("`a.node` was built for Windows"));
        assert_eq!(warning_with("linux.node", ELF), None);
        assert!(load(&folder.path().join("fsevents.node")).unwrap_err().to_string().contains("built for macOS"));
    }
}
