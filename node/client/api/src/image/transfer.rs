//! Sends the layers that a namespace lacks, and downloads a stored image.

use std::{
    collections::{HashMap, HashSet},
    fs::File,
    io::{self, Write},
};

use protocol::large_file::{ChunkHash, CodeFile, CodeFiles, LargeFile};
use serde::Deserialize;
use serde_json::Value;
use whisp_plan::uploaded_image::{CONFIG_FILE, UploadedImage, layer_path};

use super::{
    pack::{PackedLayer, next_chunk, pack},
    saved::{Config, DOCKER_MANIFEST, Manifest, SavedImage},
    tarball::Tarball,
};
use crate::{Client, Error, LargeCode, output};

const TAR_BLOCK: u64 = 512;

/// The large files of a version that belong to its image.
struct StoredImage {
    config: CodeFile,
    layers: Vec<CodeFile>,
}

impl StoredImage {
    fn of(annotation: &Value) -> Option<Self> {
        let CodeFiles { files } = CodeFiles::deserialize(annotation).ok()?;
        let find = |path: &str| files.iter().find(|file| file.path == path).cloned();
        let layers = (0..files.len()).map_while(|index| find(&layer_path(index))).collect();
        Some(Self { config: find(CONFIG_FILE)?, layers })
    }

    /// The layers that the cluster still has, by their `diff_id`. They need not even be compressed again.
    fn reusable_layers(self, remote: &LargeCode<'_>) -> Result<HashMap<String, LargeFile>, Error> {
        let missing = remote.missing(self.layers.iter().chain([&self.config]))?;
        if lacks(&missing, &self.config.content) {
            return Ok(HashMap::new());
        }
        let mut config = Vec::new();
        remote.download(&self.config, &mut config)?;
        let config: Config = serde_json::from_slice(&config).unwrap_or_default();
        let layers = config.diff_ids().iter().cloned().zip(self.layers.into_iter().map(|file| file.content));
        Ok(layers.filter(|(_, content)| !lacks(&missing, content)).collect())
    }
}

pub(super) fn upload(
    client: &Client,
    tarball: &Tarball,
    saved: &SavedImage,
    previous: Option<&Value>,
    max_bytes: u64,
) -> Result<UploadedImage, Error> {
    let remote = LargeCode(client);
    let previous = previous.and_then(StoredImage::of);
    let mut known = previous.map(|image| image.reusable_layers(&remote)).transpose()?.unwrap_or_default();
    let (mut layers, mut packed) = (Vec::new(), Vec::new());
    for (index, (name, diff_id)) in saved.layers.iter().zip(saved.config.diff_ids()).enumerate() {
        if !known.contains_key(diff_id) {
            let label = format!("layer {} of {}", index + 1, saved.layers.len());
            let layer = pack(tarball, name, diff_id, &remote.progress_of(&format!("compressing {label}"), None));
            let layer = layer.map_err(|cause| Error::Failed(format!("{label}: {cause}")))?;
            known.insert(diff_id.clone(), layer.content.clone());
            packed.push(layer);
        }
        layers.push(known[diff_id].clone());
        check_size(&layers, max_bytes)?;
    }

    let image = saved.with_layers(layers);
    let mut missing = remote.missing(&image.files())?;
    packed.retain(|layer| lacks(&missing, &layer.content));
    send_layers(&remote, packed, image.layers.len(), &mut missing)?;
    if lacks(&missing, &image.config) {
        remote.send_chunk(&ChunkHash::of(&saved.config_bytes), &saved.config_bytes)?;
    }
    Ok(image)
}

fn check_size(layers: &[LargeFile], max_bytes: u64) -> Result<(), Error> {
    if layers.iter().map(|layer| layer.size).sum::<u64>() <= max_bytes {
        return Ok(());
    }
    Err(Error::Usage(format!(
        "its compressed layers exceed {} MB, the host's setting containers.max_code_size; use a smaller base image, \
         a multi-stage build or .dockerignore",
        max_bytes >> 20
    )))
}

/// Sends the `missing` chunks of `layers`, which belong to an image of `total` layers.
fn send_layers(
    remote: &LargeCode<'_>,
    layers: Vec<PackedLayer>,
    total: usize,
    missing: &mut HashSet<ChunkHash>,
) -> Result<(), Error> {
    let chunks = layers.iter().flat_map(|layer| layer.content.sized_chunks());
    let bytes: u64 = chunks.filter(|(hash, _)| missing.contains(hash)).map(|(_, size)| size).sum();
    let megabytes = bytes as f64 / f64::from(1 << 20);
    output::stderr_line(&format!("uploading {} of {total} layers ({megabytes:.1} MB)", layers.len()));
    let progress = remote.progress_of("uploading", Some(bytes));
    let (mut chunk, mut done) = (Vec::new(), 0);
    for PackedLayer { content, mut file } in layers {
        for hash in &content.chunks {
            next_chunk(&mut file, &mut chunk).map_err(local_failure)?;
            if missing.remove(hash) {
                remote.send_chunk(hash, &chunk)?;
                done += chunk.len() as u64;
                progress.set_position(done);
            }
        }
    }
    Ok(())
}

fn lacks(missing: &HashSet<ChunkHash>, content: &LargeFile) -> bool {
    content.chunks.iter().any(|hash| missing.contains(hash))
}

/// Writes the image of a version with this [`super::FILES_ANNOTATION`] as an archive that `docker load` reads too.
///
/// # Errors
/// If the annotation lists no image, or the transfer fails.
pub fn download(client: &Client, annotation: &Value, mut to: File) -> Result<(), Error> {
    let image = StoredImage::of(annotation);
    let image = image.ok_or_else(|| Error::Failed("the host does not list the image's layers".to_owned()))?;
    for file in image.layers.iter().chain([&image.config]) {
        let size = file.content.size;
        to.write_all(header(&file.path, size)?.as_bytes()).map_err(local_failure)?;
        LargeCode(client).download(file, &mut to)?;
        let padding = size.next_multiple_of(TAR_BLOCK) - size;
        to.write_all(&vec![0; padding as usize]).map_err(local_failure)?;
    }
    let layers = image.layers.into_iter().map(|file| file.path).collect();
    let manifests = [Manifest { config: image.config.path, layers: Some(layers) }];
    let manifests = serde_json::json!(manifests).to_string();
    let mut archive = tar::Builder::new(to);
    archive.append(&header(DOCKER_MANIFEST, manifests.len() as u64)?, manifests.as_bytes()).map_err(local_failure)?;
    archive.finish().map_err(local_failure)
}

fn header(name: &str, size: u64) -> Result<tar::Header, Error> {
    let mut header = tar::Header::new_gnu();
    header.set_path(name).map_err(local_failure)?;
    header.set_size(size);
    header.set_mode(0o644);
    header.set_cksum();
    Ok(header)
}

fn local_failure(cause: io::Error) -> Error {
    Error::Failed(cause.to_string())
}
