//! The layers that the node adds to an image or rewrites, so that one unprivileged user can run it (decision 0058).

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
    path::{Component, Path, PathBuf},
};

use sha2::{Digest, Sha256};
use tar::{Archive, Builder, EntryType, Header};
use whisp_sandbox::{ImageAccount, User};

use crate::{RunConfig, pax};

/// Owns and runs an uploaded image in a Docker engine.
pub const DOCKER_USER: User = User { uid: 65532, gid: 65532 };

/// Counts the parents of volumes too.
const MAX_DIRECTORIES: usize = 256;

const PASSWD: &str = "etc/passwd";
const GROUP: &str = "etc/group";

/// The lowest layer, with the directories that an engine would create as root. The image's own entries replace them.
pub(crate) fn directories(config: &RunConfig) -> io::Result<Vec<u8>> {
    let mut paths = BTreeSet::from(["etc", "tmp"].map(PathBuf::from));
    for wanted in config.volumes.iter().chain([&config.work_dir]) {
        let path = relative(Path::new(wanted));
        let depth = path.components().count();
        if paths.len() + depth > MAX_DIRECTORIES {
            return Err(io::Error::other(format!("the image's volumes need over {MAX_DIRECTORIES} directories")));
        }
        paths.extend(path.ancestors().take(depth).map(Path::to_owned));
    }
    let mut layer = Builder::new(Vec::new());
    for path in paths {
        let mode = if path == Path::new("tmp") { 0o1777 } else { 0o755 };
        layer.append_data(&mut header(EntryType::Directory, mode, 0), path, io::empty())?;
    }
    layer.into_inner()
}

pub(crate) fn digest(layer: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(layer)))
}

/// An archive that gives `/` to [`DOCKER_USER`] when it is copied into a container. An engine ignores that entry in a layer.
pub fn root_directory() -> Vec<u8> {
    let mut header = header(EntryType::Directory, 0o755, 0);
    header.as_old_mut().name[0] = b'/';
    header.set_cksum();
    [&header.as_bytes()[..], &[0; 1024]].concat()
}

/// Gives the files of an image's layers, lowest first, to [`DOCKER_USER`].
#[derive(Default)]
pub(crate) struct OwnerRewriter {
    /// The latest content of [`PASSWD`] and [`GROUP`].
    accounts: BTreeMap<PathBuf, Vec<u8>>,
}

impl OwnerRewriter {
    /// Drops extended attributes too. The kernel would refuse to run a program whose capabilities its container lacks.
    pub fn rewrite(&mut self, layer: impl Read, to: impl Write) -> io::Result<()> {
        let mut rewritten = Builder::new(to);
        for entry in Archive::new(layer).entries()?.raw(true) {
            let mut entry = entry?;
            let mut header = entry.header().clone();
            let mode = owner_mode(header.entry_type(), header.mode().unwrap_or_default());
            set_owner(&mut header, mode);
            if header.entry_type().is_pax_global_extensions() {
                continue;
            }
            if header.entry_type().is_pax_local_extensions() {
                let records = pax::names_and_holes(entry)?;
                header.set_size(records.len() as u64);
                header.set_cksum();
                rewritten.append(&header, records.as_slice())?;
                continue;
            }
            header.set_cksum();
            let path = relative(&header.path()?);
            let mut start = Vec::new();
            if header.entry_type().is_file() && [PASSWD, GROUP].map(Path::new).contains(&path.as_path()) {
                entry.by_ref().take(ImageAccount::MAX_FILE_BYTES).read_to_end(&mut start)?;
                self.accounts.insert(path, start.clone());
            }
            rewritten.append(&header, start.as_slice().chain(entry))?;
        }
        rewritten.finish()
    }

    /// The highest layer, which gives [`DOCKER_USER`] the name and home directory of the image's `user`.
    pub fn accounts_layer(&self, user: &str) -> io::Result<Vec<u8>> {
        let content = |path: &Path| self.accounts.get(path).map(Vec::as_slice).unwrap_or_default();
        let account = ImageAccount::find(content(Path::new(PASSWD)), user);
        let account = account.ok_or_else(|| io::Error::other(format!("/etc/passwd has no user `{user}`")))?;
        let mut layer = Builder::new(Vec::new());
        layer.append_data(&mut header(EntryType::Directory, 0o755, 0), "etc", io::empty())?;
        for (path, entry) in account.entries(DOCKER_USER) {
            let path = relative(Path::new(path));
            let text = [entry.as_bytes(), content(&path)].concat();
            layer.append_data(&mut header(EntryType::Regular, 0o644, text.len() as u64), path, text.as_slice())?;
        }
        layer.into_inner()
    }
}

/// The container's user owns every file, and must be able to do with it what root could. Setuid bits are dropped.
pub(crate) fn owner_mode(kind: EntryType, mode: u32) -> u32 {
    let is_executable = kind.is_dir() || mode & 0o111 != 0;
    (mode & 0o1777) | if is_executable { 0o700 } else { 0o600 }
}

pub(crate) fn header(kind: EntryType, mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    set_owner(&mut header, mode);
    header
}

fn set_owner(header: &mut Header, mode: u32) {
    header.set_uid(DOCKER_USER.uid.into());
    header.set_gid(DOCKER_USER.gid.into());
    header.set_mode(mode);
}

fn relative(path: &Path) -> PathBuf {
    path.components().filter(|part| matches!(part, Component::Normal(_))).collect()
}
