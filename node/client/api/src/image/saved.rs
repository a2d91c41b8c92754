//! Finds the image for the nodes in an archive of Docker's or OCI's layout. Tags are never read.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
};

use protocol::large_file::LargeFile;
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use whisp_plan::uploaded_image::{MAX_CONFIG_BYTES, MAX_LAYERS, UploadedImage};

use super::tarball::{NOT_AN_IMAGE, Tarball};

pub(super) const DOCKER_MANIFEST: &str = "manifest.json";
const OCI_INDEX: &str = "index.json";
const MAX_MANIFESTS: usize = 100;

pub(super) struct SavedImage {
    pub config: Config,
    /// Their digest identifies the image.
    pub config_bytes: Vec<u8>,
    /// The archive's file for each of the config's `diff_ids`.
    pub layers: Vec<String>,
}

/// An entry of [`DOCKER_MANIFEST`], with names of files.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Manifest {
    pub config: String,
    pub layers: Option<Vec<String>>,
}

/// An OCI index or manifest.
#[derive(Deserialize)]
struct OciDocument {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    platform: Option<Platform>,
}

#[derive(Deserialize)]
struct Platform {
    variant: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    os: String,
    architecture: String,
    variant: Option<String>,
    rootfs: RootFs,
    config: Option<RunConfig>,
}

#[derive(Default, Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RunConfig {
    volumes: Option<BTreeMap<String, IgnoredAny>>,
}

impl SavedImage {
    /// The only image for the first of `architectures` that has one.
    pub fn find(tarball: &Tarball, architectures: &[String]) -> io::Result<Self> {
        let mut images = Self::all(tarball)?;
        let found: BTreeSet<String> = images.iter().map(|image| image.config.platform()).collect();
        let wanted: Vec<String> = architectures.iter().map(|name| format!("linux/{name}")).collect();
        let Some(platform) = wanted.iter().find(|platform| found.contains(*platform)) else {
            let (found, wanted) = (Vec::from_iter(found).join(" and "), wanted.join(" or "));
            return Err(io::Error::other(format!(
                "it is for {found}; build it with --platform {wanted} for the nodes"
            )));
        };
        images.retain(|image| image.config.platform() == *platform);
        // Every processor of an architecture runs its lowest variant.
        let lowest = images.iter().map(|image| image.config.variant().to_owned()).min();
        images.retain(|image| lowest.as_deref() == Some(image.config.variant()));
        if images.len() > 1 {
            return Err(io::Error::other(format!(
                "the archive has {} images; save only one, as NAME:TAG",
                images.len()
            )));
        }
        let image = images.remove(0);
        let count = image.layers.len();
        if count != image.config.diff_ids().len() {
            return Err(io::Error::other("its manifest and its configuration list different layers; save it again"));
        }
        if !(1..=MAX_LAYERS).contains(&count) {
            return Err(io::Error::other(format!("it has {count} layers, and an image needs 1 to {MAX_LAYERS}")));
        }
        Ok(image)
    }

    pub fn with_layers(&self, layers: Vec<LargeFile>) -> UploadedImage {
        let mut config = LargeFile::default();
        config.push(&self.config_bytes);
        UploadedImage { architecture: self.config.architecture.clone(), config, layers }
    }

    /// Docker 25 and later write both layouts, and list further platforms only in the OCI one.
    fn all(tarball: &Tarball) -> io::Result<Vec<Self>> {
        let mut manifests: Vec<Manifest> = Vec::new();
        if tarball.has(DOCKER_MANIFEST) {
            manifests = parse(DOCKER_MANIFEST, &read(tarball, DOCKER_MANIFEST)?)?;
        }
        let variants = add_oci_manifests(tarball, &mut manifests)?;
        if manifests.len() > MAX_MANIFESTS {
            return Err(io::Error::other(format!(
                "the archive has more than {MAX_MANIFESTS} manifests; save one image"
            )));
        }
        let mut images: Vec<Self> = Vec::new();
        for manifest in manifests {
            let config_bytes = read(tarball, &manifest.config)?;
            let mut config: Config = parse(&manifest.config, &config_bytes)?;
            config.variant = variants.get(&manifest.config).cloned().or(config.variant);
            let is_attestation = matches!(config.os.as_str(), "" | "unknown");
            if !is_attestation && images.iter().all(|image| image.config_bytes != config_bytes) {
                images.push(Self { config, config_bytes, layers: manifest.layers.unwrap_or_default() });
            }
        }
        if images.is_empty() { Err(io::Error::other(NOT_AN_IMAGE)) } else { Ok(images) }
    }
}

impl Config {
    /// The digests of the uncompressed layers.
    pub fn diff_ids(&self) -> &[String] {
        self.rootfs.diff_ids.as_deref().unwrap_or_default()
    }

    pub fn volumes(&self) -> Vec<String> {
        let volumes = self.config.as_ref().and_then(|config| config.volumes.as_ref());
        volumes.into_iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Empty for the baseline, which is `v1` for amd64 and `v8` for arm64.
    fn variant(&self) -> &str {
        self.variant.as_deref().filter(|variant| !["v1", "v8"].contains(variant)).unwrap_or_default()
    }

    fn platform(&self) -> String {
        format!("{}/{}", self.os, self.architecture)
    }
}

impl Descriptor {
    fn file(&self) -> String {
        format!("blobs/{}", self.digest.replace(':', "/"))
    }
}

/// An index may list platforms whose files were not saved. Returns the variants that it names, by configuration file.
fn add_oci_manifests(tarball: &Tarball, manifests: &mut Vec<Manifest>) -> io::Result<BTreeMap<String, String>> {
    let (mut pending, mut seen) = (vec![(OCI_INDEX.to_owned(), None)], BTreeSet::new());
    let mut variants = BTreeMap::new();
    while let Some((name, variant)) = pending.pop().filter(|_| manifests.len() <= MAX_MANIFESTS) {
        if !tarball.has(&name) || !seen.insert(name.clone()) {
            continue;
        }
        let document: OciDocument = parse(&name, &read(tarball, &name)?)?;
        for entry in document.manifests.into_iter().flatten() {
            pending.push((entry.file(), entry.platform.and_then(|platform| platform.variant)));
        }
        if let Some(config) = document.config.as_ref().map(Descriptor::file).filter(|file| tarball.has(file)) {
            let layers = document.layers.map(|layers| layers.iter().map(Descriptor::file).collect());
            variants.extend(variant.map(|variant| (config.clone(), variant)));
            manifests.push(Manifest { config, layers });
        }
    }
    Ok(variants)
}

fn read(tarball: &Tarball, name: &str) -> io::Result<Vec<u8>> {
    let (mut reader, mut bytes) = (tarball.reader(name)?, Vec::new());
    if reader.limit() > MAX_CONFIG_BYTES {
        return Err(io::Error::other(format!("`{name}` exceeds {} MB", MAX_CONFIG_BYTES >> 20)));
    }
    reader.read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn parse<T: DeserializeOwned>(name: &str, bytes: &[u8]) -> io::Result<T> {
    serde_json::from_slice(bytes).map_err(|error| io::Error::other(format!("`{name}` is invalid: {error}")))
}
