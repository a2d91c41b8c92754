//! The project's key-value state between runs.
//!
//! The node's data holds secrets and old entities, so only the keys are kept: in a file of JSON lines outside the project.
//! A new node gets them through its API before the first deployment. They are read from its data once it has ended, by
//! whichever process removes the scratch directory, so even a killed node loses none.

use std::{
    env,
    ffi::OsString,
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, BufReader, BufWriter, Write},
    os::unix::{
        ffi::OsStringExt,
        fs::{DirBuilderExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
};

use jiff::Timestamp;
use protocol::kv::MAX_VALUE_BYTES;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use whisp_client::{Client, DEFAULT_NAMESPACE, Route, output};

use super::{node::NAMESPACE, scratch::Scratch};
use crate::{
    Error,
    dev::{ReadState, SavedKey},
};

/// The API's limits.
const BATCH_KEYS: usize = 32;
const MAX_TTL_SECONDS: u64 = 365 * 86_400;

/// One project's file. It exists only if there are keys.
pub(super) struct StateFile(PathBuf);

impl StateFile {
    /// The file for the project in `directory`, a canonical path, or why there can be none.
    pub fn of(directory: &Path) -> Result<Self, String> {
        let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let base = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")));
        Self::below(&base.ok_or("there is no home directory; set HOME or XDG_STATE_HOME")?, directory)
    }

    fn below(base: &Path, directory: &Path) -> Result<Self, String> {
        let parent = base.join("whisp/dev");
        // It could be deployed or committed with the project.
        if parent.ancestors().find_map(|path| path.canonicalize().ok()).is_some_and(|it| it.starts_with(directory)) {
            return Err(format!("`{}` is inside the project; set XDG_STATE_HOME", parent.display()));
        }
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        let name: String = name.chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c)).take(40).collect();
        let digest = Sha256::digest(directory.as_os_str().as_encoded_bytes());
        let hash = digest.iter().take(8).fold(0_u64, |hash, byte| (hash << 8) | u64::from(*byte));
        Ok(Self(parent.join(format!("{name}-{hash:016x}.jsonl"))))
    }

    pub fn remove(&self) -> Result<(), Error> {
        remove(&self.0).map_err(|error| Error::io("remove", &self.0, error))
    }

    /// Writes the unexpired keys to the new node of `scratch`, and returns their number.
    pub fn restore(&self, client: &Client, scratch: &Scratch) -> Result<usize, Error> {
        let count = self.upload(client).map_err(|cause| {
            let path = self.0.display();
            Error::Failed(format!("cannot restore the state in `{path}`: {cause}; --reset-state discards it"))
        })?;
        // Only a node that has all the keys may replace the file.
        let note = scratch.state_destination();
        fs::write(&note, self.0.as_os_str().as_encoded_bytes()).map_err(|error| Error::io("write", &note, error))?;
        Ok(count)
    }

    fn upload(&self, client: &Client) -> Result<usize, Box<dyn std::error::Error>> {
        let file = match File::open(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            opened => opened?,
        };
        let route = Route::new(["state", "containers", DEFAULT_NAMESPACE, "batch"]);
        let send = |operations: Vec<Value>| client.post(&route, &json!({ "operations": operations }));
        let (mut batch, mut bytes, mut count) = (Vec::new(), 0, 0);
        for saved in serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter() {
            let SavedKey { key, expires, value_base64 } = saved?;
            let now_ms = Timestamp::now().as_millisecond().unsigned_abs();
            let ttl = expires.map(|expires| expires.saturating_sub(now_ms).div_ceil(1000).min(MAX_TTL_SECONDS));
            if ttl == Some(0) {
                continue;
            }
            if batch.len() == BATCH_KEYS || (!batch.is_empty() && bytes + value_base64.len() > MAX_VALUE_BYTES) {
                send(std::mem::take(&mut batch))?;
                bytes = 0;
            }
            (bytes, count) = (bytes + value_base64.len(), count + 1);
            batch.push(json!({ "op": "put", "key": key, "valueBase64": value_base64, "ttl": ttl }));
        }
        if !batch.is_empty() {
            send(batch)?;
        }
        Ok(count)
    }
}

/// Replaces the project's file with the keys of the node in `scratch`, if that was restored. The node has ended, and the
/// caller holds the lock.
pub(super) fn save(scratch: &Scratch, read: ReadState) -> Result<(), Error> {
    let note = scratch.state_destination();
    let path = match fs::read(&note) {
        Ok(bytes) => PathBuf::from(OsString::from_vec(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(Error::io("read", &note, error)),
    };
    let unfinished = path.with_extension("new");
    let saved = write(&unfinished, scratch, read)
        .and_then(|count| if count > 0 { fs::rename(&unfinished, &path) } else { remove(&path) });
    // An interrupted removal of the directory must not be taken for data that is still to be saved.
    saved
        .and(remove(&unfinished))
        .and_then(|()| remove(&note))
        .map_err(|error| Error::io("save the state in", &path, error))
}

/// For a directory that is removed in any case.
pub(super) fn save_or_warn(scratch: &Scratch, read: ReadState) {
    if let Err(error) = save(scratch, read) {
        output::warning(format_args!("{error}; the last run's changes to it are lost"));
    }
}

/// Returns the number of keys.
fn write(path: &Path, scratch: &Scratch, read: ReadState) -> io::Result<usize> {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
    let mut file = BufWriter::new(OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?);
    let mut count = 0;
    read(&scratch.data_dir(), NAMESPACE, &mut |key| {
        count += 1;
        serde_json::to_writer(&mut file, &key)?;
        file.write_all(b"\n")
    })?;
    file.into_inner()?.sync_all()?;
    Ok(count)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_file_is_never_inside_the_project() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path().canonicalize().unwrap();
        let (project, link) = (home.join("shop"), home.join("link"));
        fs::create_dir(&project).unwrap();
        std::os::unix::fs::symlink(&project, &link).unwrap();
        assert!(StateFile::below(&home.join(".local/state"), &project).is_ok());
        assert!(StateFile::below(&home.join(".local/state"), &home).is_err());
        assert!(StateFile::below(&link.join("state"), &project).is_err());
    }
}
