//! `whisp cluster backup` of a running cluster, and the files of the backup commands that the server runs.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use protocol::backup::Reader;
use reqwest::header::CONTENT_TYPE;
use serde_json::json;
use whisp_admin_api::{
    BackupSelection,
    encrypted_backup::{self, Frame},
};
use whisp_client::{platform, progress::Progress};

use super::interrupt::OnInterrupt;
pub use crate::server::backup::{Backup, BackupKey, Restore};
use crate::{CliError, client, print, server::ServerCommand};

/// Interval between progress messages, when there is no terminal for a bar.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const NOT_WRITTEN: &str = "no backup was written";

impl Backup {
    pub fn run(self) -> Result<(), CliError> {
        match self {
            Self { verify: true, .. } => ServerCommand::VerifyBackup(self).run(),
            Self { offline: true, .. } => ServerCommand::OfflineBackup(self).run(),
            _ => self.take(),
        }
    }

    fn take(self) -> Result<(), CliError> {
        let Self { file, without_shards, toolchains, target, .. } = self;
        let (bytes, is_encrypted) = create(&file, |out, _| {
            let selection = BackupSelection { without_shards, toolchains };
            let stream = client::stream(&target, encrypted_backup::ROUTE, &selection)?;
            let content_type = stream.get_ref().headers().get(CONTENT_TYPE);
            let is_encrypted = content_type.is_some_and(|value| value == encrypted_backup::CONTENT_TYPE);
            let progress = Transfer::begin(None, !target.json);
            let bytes = match is_encrypted {
                true => receive_encrypted(stream, out, progress).context(NOT_WRITTEN)?,
                false => receive(stream, out, progress)?,
            };
            Ok((bytes, is_encrypted))
        })?;
        let json = json!({ "file": file, "bytes": bytes, "encrypted": is_encrypted });
        print(&target, &written(&file, bytes, is_encrypted), &json)
    }
}

pub fn written(file: &Path, bytes: u64, is_encrypted: bool) -> String {
    format!("{}: {}, {}", file.display(), mb(bytes), if is_encrypted { "encrypted" } else { "contains secrets" })
}

pub fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Lets `write` fill a temporary file that only its owner can read, and renames that once it is complete and synced.
pub fn create<T>(file: &Path, write: impl FnOnce(&File, &OnInterrupt) -> Result<T, CliError>) -> Result<T, CliError> {
    if file.exists() {
        return Err(CliError::Refused(format!("{} already exists; refusing to overwrite it", file.display())));
    }
    let mut unfinished = file.as_os_str().to_owned();
    unfinished.push(".part");
    let unfinished = PathBuf::from(unfinished);
    let named = || format!("cannot write {}", unfinished.display());
    let on_interrupt = OnInterrupt::listen()?;
    let out = on_interrupt.register(|| {
        let out = platform::private_file().create(true).truncate(false).open(&unfinished);
        let out = out.with_context(named)?;
        if out.try_lock().is_err() {
            return Err(CliError::Refused(format!("another backup is writing to {}", unfinished.display())));
        }
        Ok((unfinished.clone(), out))
    })?;
    let written = (|| {
        // Overwrite whatever a killed backup left.
        out.set_len(0).and_then(|()| platform::make_private(&unfinished)).with_context(named)?;
        let outcome = write(&out, &on_interrupt)?;
        out.sync_all().and_then(|()| fs::rename(&unfinished, file)).with_context(named)?;
        // Windows cannot open a directory as a file.
        if cfg!(unix) {
            File::open(folder_of(file)).and_then(|folder| folder.sync_all()).with_context(named)?;
        }
        Ok(outcome)
    })();
    if written.is_err() {
        // A partial backup is useless and may be large.
        let _ = fs::remove_file(&unfinished);
    }
    written
}

/// Copies a backup, verifying each part. Returns its size.
fn receive(from: impl Read, to: &File, mut progress: Transfer) -> anyhow::Result<u64> {
    let (_, mut reader) = Reader::open(Tee { from, to }).context(NOT_WRITTEN)?;
    while reader.next_part().context(NOT_WRITTEN)?.is_some() {
        progress.report("written", reader.bytes());
    }
    Ok(reader.bytes())
}

/// Copies an encrypted backup until the node says that it is complete. Returns its size.
fn receive_encrypted(mut from: impl Read, mut to: &File, mut progress: Transfer) -> anyhow::Result<u64> {
    let mut size = 0;
    loop {
        match Frame::read(&mut from).with_context(|| format!("backup is truncated after {size} bytes"))? {
            Frame::Ciphertext(bytes) => {
                to.write_all(&bytes)?;
                size += bytes.len() as u64;
                progress.report("written", size);
            }
            Frame::End => return Ok(size),
            Frame::Aborted(reason) => bail!("backup was aborted: {reason}"),
        }
    }
}

/// A reader that copies everything it reads to a writer.
struct Tee<R, W> {
    from: R,
    to: W,
}

impl<R: Read, W: Write> Read for Tee<R, W> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(bytes)?;
        self.to.write_all(&bytes[..length])?;
        Ok(length)
    }
}

/// Shows progress on stderr: as a bar on a terminal, and otherwise as rate-limited messages for a log.
pub struct Transfer {
    bar: Progress,
    last_message: Instant,
}

impl Transfer {
    pub fn begin(total: Option<u64>, with_bar: bool) -> Self {
        Self { bar: Progress::bytes("starting", total, with_bar), last_message: Instant::now() }
    }

    /// `phase` is a past participle, such as `written`.
    pub fn report(&mut self, phase: &str, bytes: u64) {
        if self.bar.is_visible() {
            self.bar.set_label(phase);
            self.bar.set_position(bytes);
        } else if self.last_message.elapsed() >= PROGRESS_INTERVAL {
            self.last_message = Instant::now();
            eprintln!("whisp: {} {phase}", mb(bytes));
        }
    }
}

pub(crate) fn mb(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / f64::from(1 << 20))
}
