//! Offline backup: what stopped nodes hold, for a cluster that has lost its quorum for good.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, anyhow, bail, ensure};
use protocol::{EntityName, ShardId, cluster::ClusterSettings, codec, command::MetaKey};
use raft_store::{
    GroupId, OpenError, SnapshotData, StoreCopy, StoreError,
    backup::{About, Part, Writer},
};
use serde::Serialize;
use whisp_admin_api::BackupSelection;
use whisp_base::clock;
use whisp_cluster::{blobs::files, roster::Roster};
use whisp_entities::auth::DataKey;

use super::code::{self, Blob, References, ToolchainPackage};
use crate::{
    backup_encryption::{Encryptor, Recipient},
    config::shared::recipients,
};

/// Timeout for closing the copy of the store.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Ciphertext that is written at once.
const WRITE_BYTES: usize = 1 << 20;
/// A voter keeps all blobs in the first, and another node caches some in the second.
const BLOB_DIRECTORIES: [&str; 2] = ["blobs", "blob-copies"];

/// What an offline backup has and lacks.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub bytes: u64,
    pub encrypted: bool,
    pub groups: Vec<SavedGroup>,
    pub missing_shards: Vec<MissingShard>,
    pub missing_code: Vec<MissingCode>,
    /// Of those that were asked for.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub missing_toolchains: BTreeSet<String>,
}

#[derive(Debug, Serialize)]
pub struct SavedGroup {
    pub group: String,
    /// The last entry of the node's log.
    pub index: u64,
    /// Entries that the node held but had not applied.
    pub replayed_entries: u64,
    /// Records that waited on the node for the shard to have a quorum.
    pub outbox_records: u64,
}

#[derive(Debug, Serialize)]
pub struct MissingShard {
    pub shard: u16,
    /// Those that have an entity.
    pub namespaces: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct MissingCode {
    pub action: String,
    /// `None` for the current version.
    pub version: Option<String>,
}

/// A stopped node.
struct Survivor<'a> {
    data_dir: &'a Path,
    copy: StoreCopy,
}

/// Writes a backup of the stopped nodes in `data_dirs`, at least one, to `out`, and changes nothing in those directories.
/// `scratch` is an empty, private directory, and `tell` receives the bytes written. Any `recipients` replace the cluster's.
/// Blocks.
pub fn take(
    data_dirs: &[PathBuf],
    scratch: &Path,
    selection: &BackupSelection,
    recipients: &[Recipient],
    out: &mut dyn Write,
    tell: &mut dyn FnMut(u64),
) -> anyhow::Result<Report> {
    let mut survivors = Vec::new();
    let opened = data_dirs.iter().enumerate().try_for_each(|(number, data_dir)| {
        open(data_dir, &scratch.join(number.to_string())).map(|copy| survivors.push(Survivor { data_dir, copy }))
    });
    let report = opened.and_then(|()| check_cluster(&survivors));
    let report = report.and_then(|()| write(&survivors, selection, recipients, out, tell));
    for survivor in survivors {
        survivor.copy.close(CLOSE_TIMEOUT)?;
    }
    report
}

fn open(data_dir: &Path, scratch: &Path) -> anyhow::Result<StoreCopy> {
    let (dir, shown) = (data_dir.join("store"), data_dir.display());
    ensure!(
        dir.try_exists().with_context(|| format!("cannot read {shown}"))?,
        "{shown} is not a node's data directory"
    );
    fs::create_dir(scratch).with_context(|| format!("cannot create {}", scratch.display()))?;
    match StoreCopy::open(&dir, scratch) {
        Err(OpenError::InUse { .. }) => bail!("a node is running in {shown}; stop it first, or omit --offline"),
        opened => Ok(opened?),
    }
}

fn check_cluster(survivors: &[Survivor]) -> anyhow::Result<()> {
    let cluster_id =
        |survivor: &Survivor| survivor.copy.store().identity().map(|identity| Some(identity?.member?.cluster_id));
    for other in &survivors[1..] {
        let (first_dir, other_dir) = (survivors[0].data_dir.display(), other.data_dir.display());
        ensure!(
            cluster_id(other)? == cluster_id(&survivors[0])?,
            "{first_dir} and {other_dir} belong to different clusters"
        );
    }
    Ok(())
}

/// The survivor that would win an election in `group`, and so has every committed entry that any of them has.
fn newest<'a>(survivors: &'a [Survivor<'a>], group: GroupId) -> Result<&'a Survivor<'a>, StoreError> {
    let mut newest = &survivors[0];
    for other in &survivors[1..] {
        if other.copy.store().last_log_id(group)? > newest.copy.store().last_log_id(group)? {
            newest = other;
        }
    }
    Ok(newest)
}

fn write(
    survivors: &[Survivor],
    selection: &BackupSelection,
    recipients: &[Recipient],
    out: &mut dyn Write,
    tell: &mut dyn FnMut(u64),
) -> anyhow::Result<Report> {
    let without = &selection.without_shards;
    let Survivor { data_dir, copy } = newest(survivors, GroupId::Meta)?;
    let (store, taken_ms) = (copy.store(), clock::unix_ms());
    let replayed_entries = store.replay_log(GroupId::Meta)?;
    let settings = store.meta().get(&MetaKey::Setting(ClusterSettings::SETTING.to_owned()))?;
    let (Some(settings), Some((index, mut meta))) = (settings, copy.snapshot(GroupId::Meta)?) else {
        bail!("the node in {} never received its cluster's data; use another node's directory", data_dir.display());
    };
    let ClusterSettings { shards, .. } =
        codec::decode(&settings.value).context("cannot read the cluster's settings")?;
    if let Some(shard) = without.iter().find(|shard| **shard >= shards) {
        bail!("there is no shard {shard}; the cluster has {shards}");
    }

    // The data version is raised before any group's level, so it also covers an interrupted finalize.
    let about = About { taken_ms, data_key: DataKey::read(data_dir)?.bytes() };
    let level = survivors.iter().map(|it| it.copy.store().data_version()).fold(store.data_version(), Ord::max);
    let (writer, first) = Writer::begin_at(level, &about);
    let recipients = if recipients.is_empty() { stored_recipients(copy)? } else { recipients.to_vec() };
    let encryptor = (!recipients.is_empty()).then(|| Encryptor::new(&recipients)).transpose()?;
    let mut output = Output { writer, encryptor, out, tell, bytes: 0 };
    output.write(&first)?;

    let mut report = Report::default();
    let (mut references, mut namespaces) = (References::default(), BTreeMap::<ShardId, BTreeSet<EntityName>>::new());
    while let Some(chunk) = meta.next_chunk()? {
        references.add_chunk(&chunk)?;
        for (name, _) in raft_store::entities_in(&chunk)? {
            namespaces.entry(ShardId::of(&name.path.namespace, shards)).or_default().insert(name.path.namespace);
        }
        output.part(&Part::State { group: GroupId::Meta.number(), index, chunk })?;
    }
    report.groups.push(SavedGroup { group: GroupId::Meta.to_string(), index, replayed_entries, outbox_records: 0 });

    for Blob { code, actions } in references.blobs.into_values() {
        match open_blob(survivors, &code.sha256)? {
            Some(file) => output.blob(code.sha256, code.size, file)?,
            None => report.missing_code.extend(actions.into_iter().map(|(action, version)| MissingCode {
                action: format!("/{action}"),
                version: version.map(|version| version.to_string()),
            })),
        }
    }
    // A version may lack both its code and its layer.
    report.missing_code.sort();
    report.missing_code.dedup();
    if selection.toolchains {
        for (sha256, ToolchainPackage { package, needed_by }) in references.packages {
            match open_blob(survivors, &sha256)? {
                Some(file) => output.blob(sha256, package.size, file)?,
                None => report.missing_toolchains.extend(needed_by),
            }
        }
    }

    for shard in (0..shards).map(ShardId) {
        let unreadable = || {
            format!(
                "cannot read shard {shard} (use another node's directory, or omit its data with `--without-shards`)"
            )
        };
        let prepared = if without.contains(&shard.0) {
            None
        } else {
            prepare(survivors, shard, taken_ms).with_context(unreadable)?
        };
        let Some((saved, mut state)) = prepared else {
            let namespaces = namespaces.get(&shard).into_iter().flatten().map(ToString::to_string).collect();
            report.missing_shards.push(MissingShard { shard: shard.0, namespaces });
            continue;
        };
        while let Some(chunk) = state.next_chunk().with_context(unreadable)? {
            output.part(&Part::State { group: GroupId::Shard(shard).number(), index: saved.index, chunk })?;
        }
        report.groups.push(saved);
    }
    Ok(Report { bytes: output.finish()?, encrypted: !recipients.is_empty(), ..report })
}

/// The recipients that the nodes had when they last ran.
fn stored_recipients(copy: &StoreCopy) -> anyhow::Result<Vec<Recipient>> {
    const ADVICE: &str = "name a public key with --recipient";
    let Some(stored) = copy.store().meta().get(&MetaKey::Setting(Roster::SETTING.to_owned()))? else {
        return Ok(Vec::new());
    };
    let roster: Roster =
        codec::decode(&stored.value).with_context(|| format!("cannot read the cluster's recipients ({ADVICE})"))?;
    let node = copy.store().identity()?.and_then(|identity| identity.member).map(|member| member.node);
    recipients::of(&roster, node).map_err(|error| anyhow!("{error}; {ADVICE}"))
}

/// Applies all that the nodes know of `shard`. Returns `None` if they have no replica.
fn prepare(survivors: &[Survivor], shard: ShardId, now_ms: u64) -> anyhow::Result<Option<(SavedGroup, SnapshotData)>> {
    let group = GroupId::Shard(shard);
    let copy = &newest(survivors, group)?.copy;
    let replayed_entries = copy.store().replay_log(group)?;
    let outbox_records =
        survivors.iter().map(|it| copy.apply_outbox_of(&it.copy, shard, now_ms)).sum::<Result<u64, _>>()?;
    let saved = |index| SavedGroup { group: group.to_string(), index, replayed_entries, outbox_records };
    Ok(copy.snapshot(group)?.map(|(index, state)| (saved(index), state)))
}

/// Returns `None` if no node has an intact copy.
fn open_blob(survivors: &[Survivor], sha256: &[u8; 32]) -> anyhow::Result<Option<File>> {
    for directory in survivors.iter().flat_map(|it| BLOB_DIRECTORIES.map(|name| it.data_dir.join(name))) {
        let path = directory.join(files::hex(sha256));
        match files::open_verified(&path, sha256) {
            Ok(Some(file)) => return Ok(Some(file)),
            Ok(None) => {}
            // A bad sector must not prevent the recovery of everything else.
            Err(error) if error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::EIO) => {}
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }
    Ok(None)
}

struct Output<'a> {
    writer: Writer,
    encryptor: Option<Encryptor>,
    out: &'a mut dyn Write,
    tell: &'a mut dyn FnMut(u64),
    bytes: u64,
}

impl Output<'_> {
    fn blob(&mut self, sha256: [u8; 32], size: u64, file: File) -> anyhow::Result<()> {
        code::parts(sha256, size, file).try_for_each(|part| self.part(&part.context("cannot read a blob")?))
    }

    fn part(&mut self, part: &Part) -> anyhow::Result<()> {
        let bytes = self.writer.part(part);
        self.write(&bytes)
    }

    /// Ends the backup, and returns the size of the file.
    fn finish(mut self) -> anyhow::Result<u64> {
        self.part(&Part::End)?;
        if let Some(encryptor) = self.encryptor.take() {
            self.store(&encryptor.finish()?)?;
        }
        Ok(self.bytes)
    }

    fn write(&mut self, plaintext: &[u8]) -> anyhow::Result<()> {
        let Some(encryptor) = &mut self.encryptor else { return self.store(plaintext) };
        encryptor.write(plaintext)?;
        while let Some(ciphertext) = self.encryptor.as_mut().and_then(|encryptor| encryptor.take(WRITE_BYTES)) {
            self.store(&ciphertext)?;
        }
        Ok(())
    }

    fn store(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.out.write_all(bytes).context("cannot write the backup")?;
        self.bytes += bytes.len() as u64;
        (self.tell)(self.bytes);
        Ok(())
    }
}
