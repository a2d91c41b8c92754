//! The directory or bucket that holds scheduled backups. A backup appears under its name only once it is complete.

use std::{
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use anyhow::ensure;
use bytes::Bytes;
use protocol::ByteSize;
use tokio::{
    fs::{self, File},
    io::AsyncWriteExt,
};
use whisp_base::task;
use whisp_s3::storage::{self, Storage};

use super::names::Names;
use crate::config::backups::Place;

/// Suffix of a file that is being written.
const UNFINISHED: &str = ".part";

pub enum Destination {
    /// `min_free` is left on its disk, which may also hold the data directory.
    Directory {
        path: PathBuf,
        min_free: ByteSize,
    },
    Bucket {
        storage: Storage,
        prefix: String,
    },
}

/// A backup that is being written.
pub enum Upload {
    File { file: File, directory: PathBuf, name: String, min_free: ByteSize },
    Object(storage::Upload),
}

impl Destination {
    /// Does not create a directory, because a missing one may be a missing mount.
    pub async fn open(place: &Place, min_free: ByteSize) -> anyhow::Result<Self> {
        Ok(match place {
            Place::Directory(path) => Self::Directory { path: path.clone(), min_free },
            Place::Bucket { location, prefix } => {
                Self::Bucket { storage: Storage::new(location.clone()).await?, prefix: prefix.clone() }
            }
        })
    }

    pub async fn begin(&self, name: &str) -> anyhow::Result<Upload> {
        Ok(match self {
            Self::Directory { path, min_free } => {
                let file =
                    File::options().write(true).create_new(true).mode(0o600).open(unfinished(path, name)).await?;
                Upload::File { file, directory: path.clone(), name: name.to_owned(), min_free: *min_free }
            }
            Self::Bucket { storage, prefix } => Upload::Object(storage.begin_upload(&format!("{prefix}{name}")).await?),
        })
    }

    /// The names that begin like those of `names`.
    pub async fn list(&self, names: &Names) -> anyhow::Result<Vec<String>> {
        let mut found = Vec::new();
        match self {
            Self::Directory { path, .. } => {
                let mut entries = fs::read_dir(path).await?;
                while let Some(entry) = entries.next_entry().await? {
                    found.extend(entry.file_name().into_string().ok().filter(|name| name.starts_with(names.prefix())));
                }
            }
            Self::Bucket { storage, prefix } => {
                let keys = storage.keys(&format!("{prefix}{}", names.prefix())).await?;
                found.extend(keys.iter().filter_map(|key| key.strip_prefix(prefix.as_str())).map(str::to_owned));
            }
        }
        Ok(found)
    }

    pub async fn delete(&self, name: &str) -> anyhow::Result<()> {
        match self {
            Self::Directory { path, .. } => remove(&path.join(name)).await?,
            Self::Bucket { storage, prefix } => storage.delete(&format!("{prefix}{name}")).await?,
        }
        Ok(())
    }

    /// Deletes what this cluster's interrupted backups have left. The `latest` of them is also looked up by its name,
    /// because MinIO finds an upload reliably only by its whole key.
    pub async fn discard_unfinished(&self, names: &Names, latest: Option<&str>) -> anyhow::Result<()> {
        match self {
            Self::Directory { .. } => {
                for name in self.list(names).await? {
                    if name.strip_suffix(UNFINISHED).is_some_and(|name| names.contains(name)) {
                        self.delete(&name).await?;
                    }
                }
            }
            Self::Bucket { storage, prefix } => {
                for start in latest.into_iter().chain([names.prefix()]) {
                    for upload in storage.unfinished_uploads(&format!("{prefix}{start}")).await? {
                        upload.abort().await?;
                    }
                }
            }
        }
        Ok(())
    }
}

impl Upload {
    pub async fn write(&mut self, part: Bytes) -> anyhow::Result<()> {
        match self {
            Self::File { file, directory, min_free, .. } => {
                let directory = directory.clone();
                let disk = task::blocking(move || rustix::fs::statvfs(&directory)).await??;
                // Some network file systems report no size.
                let has_room =
                    disk.f_blocks == 0 || disk.f_bavail * disk.f_frsize >= min_free.bytes() + part.len() as u64;
                ensure!(has_room, "the backup would leave less than min_free_disk, {} MB", min_free.as_mib());
                file.write_all(&part).await?;
                // This reports the error of the last write, which a sync does not.
                file.flush().await?;
                // One large sync at the end could stall the write-ahead log.
                file.sync_data().await?;
            }
            Self::Object(upload) => upload.write(part).await?,
        }
        Ok(())
    }

    pub async fn complete(&mut self) -> anyhow::Result<()> {
        match self {
            Self::File { directory, name, .. } => {
                fs::rename(unfinished(directory, name), directory.join(&name)).await?;
                File::open(directory).await?.sync_all().await?;
            }
            Self::Object(upload) => upload.complete().await?,
        }
        Ok(())
    }

    pub async fn abort(self) -> anyhow::Result<()> {
        match self {
            Self::File { directory, name, .. } => remove(&unfinished(&directory, &name)).await?,
            Self::Object(upload) => upload.abort().await?,
        }
        Ok(())
    }
}

fn unfinished(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}{UNFINISHED}"))
}

async fn remove(file: &Path) -> io::Result<()> {
    fs::remove_file(file).await.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_has_its_name_only_when_complete_and_never_fills_the_disk() {
        let (directory, names) = (tempfile::tempdir().unwrap(), Names::of("a"));
        let with = |min_free| Destination::Directory { path: directory.path().to_owned(), min_free };
        let (destination, name) = (with(ByteSize(0)), names.at(0));
        let foreign = unfinished(directory.path(), &Names::of("b").at(0));
        std::fs::write(&foreign, "").unwrap();

        drop(destination.begin(&name).await.unwrap());
        assert_eq!(destination.list(&names).await.unwrap(), [format!("{name}.part")]);
        destination.discard_unfinished(&names, None).await.unwrap();
        assert!(foreign.exists());

        let mut refused = with(ByteSize(1 << 62)).begin(&name).await.unwrap();
        assert!(refused.write("x".into()).await.unwrap_err().to_string().contains("min_free_disk"));
        refused.abort().await.unwrap();

        let mut upload = destination.begin(&name).await.unwrap();
        upload.write("x".into()).await.unwrap();
        assert!(!directory.path().join(&name).exists());
        upload.complete().await.unwrap();
        assert_eq!(std::fs::read(directory.path().join(&name)).unwrap(), b"x");
        assert_eq!(destination.list(&names).await.unwrap(), [name]);
    }
}
