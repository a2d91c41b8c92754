//! The files of packages, named by their SHA-256. All functions block.

use std::{
    fs::{self, File},
    io::{self, BufReader},
    path::{Path, PathBuf},
};

use protocol::toolchain::CondaPackage;
use sha2::{Digest, Sha256};

const MAX_PACKAGE_BYTES: u64 = 1 << 30;

#[derive(Debug, Clone)]
pub struct PackageStore {
    pub(super) directory: PathBuf,
}

impl PackageStore {
    /// `None` if there is no such file.
    pub fn path(&self, sha256: &str) -> Option<PathBuf> {
        is_hash(sha256).then(|| self.directory.join(sha256)).filter(|path| path.is_file())
    }

    /// Whether the file exists and still has its hash. A damaged one is deleted.
    pub(super) fn verify(&self, package: &CondaPackage) -> io::Result<bool> {
        match self.path(&package.sha256) {
            Some(path) if matches(&path, package)? => Ok(true),
            Some(path) => fs::remove_file(path).map(|()| false),
            None => Ok(false),
        }
    }

    /// Moves `file` here if it has the content of `package`.
    pub(super) fn adopt(&self, package: &CondaPackage, file: &Path) -> io::Result<bool> {
        if !file.exists() || !matches(file, package)? {
            return Ok(false);
        }
        fs::rename(file, self.directory.join(&package.sha256)).map(|()| true)
    }

    /// The hash and size of each file.
    pub(super) fn list(&self) -> Vec<(String, u64)> {
        let entries = self.directory.read_dir().into_iter().flatten().flatten();
        entries
            .filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?.len())))
            .collect()
    }
}

fn matches(path: &Path, package: &CondaPackage) -> io::Result<bool> {
    let mut hash = Sha256::new();
    let size = io::copy(&mut BufReader::with_capacity(256 << 10, File::open(path)?), &mut hash)?;
    Ok(size == package.size && hex::encode(hash.finalize()) == package.sha256)
}

/// Checks the parts of `package` that become a file name or a URL.
pub(super) fn check(package: &CondaPackage) -> Result<(), String> {
    let has_plain_path = package.path.split_once('/').is_some_and(|(subdir, file)| is_name(subdir) && is_name(file));
    if !has_plain_path || !is_hash(&package.sha256) {
        return Err(format!("the record of the package {:?} is invalid", package.path));
    }
    if package.size > MAX_PACKAGE_BYTES {
        return Err(format!("{} is larger than {} MB", package.path, MAX_PACKAGE_BYTES >> 20));
    }
    Ok(())
}

pub(super) fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-+!".contains(&byte);
    (1..=200).contains(&text.len()) && !text.starts_with('.') && text.bytes().all(is_allowed)
}

fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
