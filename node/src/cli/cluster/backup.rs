//! `whisp cluster backup`, `whisp cluster restore`.

use std::{
    fs::{self, File, Permissions},
    io::{self, Read, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context;
use raft_store::backup::Reader;
use serde_json::json;
use whisp_client::progress::Progress;

use crate::{
    admin::TakeBackup,
    backup,
    cli::{CliError, Target, client, print, print_text},
    config::DEFAULT_DATA_DIR,
};

/// Interval between progress messages, when there is no terminal for a bar.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const NOT_WRITTEN: &str = "no backup was written";

#[derive(Debug, clap::Args)]
pub struct Backup {
    /// Backup file to create; must not exist
    file: PathBuf,
    /// Skip shards that have permanently lost two of their three replicas; their activations are not backed up
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    without_shards: Vec<u16>,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub struct Restore {
    /// File written by `whisp cluster backup`
    file: PathBuf,
    /// Data directory of the new cluster's first node; it must be empty or absent
    #[arg(long, value_name = "DIR", env = "WHISP_DATA_DIR", default_value = DEFAULT_DATA_DIR)]
    data_dir: PathBuf,
}

impl Backup {
    pub fn run(self) -> Result<(), CliError> {
        let Self { file, without_shards, target } = self;
        let bytes = take(&file, &target, &TakeBackup { without_shards })?;
        let text = format!("{}: {}, contains secrets", file.display(), mb(bytes));
        print(&target, &text, &json!({ "file": file, "bytes": bytes }))
    }
}

impl Restore {
    pub fn run(self) -> Result<(), CliError> {
        let size = self.file.metadata().ok().map(|metadata| metadata.len());
        let mut progress = Transfer::begin(size, true);
        let report = &mut |phase: &str, bytes| progress.report(phase, bytes);
        backup::restore(&self.file, &self.data_dir, report).map_err(|error| CliError::Failed(error.into()))?;
        drop(progress);
        let (file, dir) = (self.file.display(), self.data_dir.display());
        print_text(&format!("restored {file} into {dir}; start the new cluster's first node on that directory"))
    }
}

/// Writes the backup to a temporary file and renames it once it is complete and synced. Returns its size.
fn take(file: &Path, target: &Target, what: &TakeBackup) -> Result<u64, CliError> {
    if file.exists() {
        return Err(CliError::Refused(format!("{} already exists; refusing to overwrite it", file.display())));
    }
    let mut unfinished = file.as_os_str().to_owned();
    unfinished.push(".part");
    let unfinished = PathBuf::from(unfinished);
    let named = || format!("cannot write {}", unfinished.display());
    let out = File::options().write(true).create(true).truncate(false).mode(0o600).open(&unfinished);
    let out = out.with_context(named)?;
    if out.try_lock().is_err() {
        return Err(CliError::Refused(format!("another backup is writing to {}", unfinished.display())));
    }
    let written = (|| {
        // Overwrite whatever an interrupted backup left.
        out.set_len(0).and_then(|()| out.set_permissions(Permissions::from_mode(0o600))).with_context(named)?;
        let bytes = receive(client::stream(target, "/backup", what)?, &out, Transfer::begin(None, !target.json))?;
        out.sync_all().and_then(|()| fs::rename(&unfinished, file)).with_context(named)?;
        let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(folder).and_then(|folder| folder.sync_all()).with_context(named)?;
        Ok(bytes)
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
struct Transfer {
    bar: Progress,
    last_message: Instant,
}

impl Transfer {
    fn begin(total: Option<u64>, with_bar: bool) -> Self {
        Self { bar: Progress::bytes("starting", total, with_bar), last_message: Instant::now() }
    }

    /// `phase` is a past participle, such as `written`.
    fn report(&mut self, phase: &str, bytes: u64) {
        if self.bar.is_visible() {
            self.bar.set_label(phase);
            self.bar.set_position(bytes);
        } else if self.last_message.elapsed() >= PROGRESS_INTERVAL {
            self.last_message = Instant::now();
            eprintln!("whisp: {} {phase}", mb(bytes));
        }
    }
}

fn mb(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / f64::from(1 << 20))
}
