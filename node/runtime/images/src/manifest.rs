//! Image indexes and manifests, in OCI's and Docker's formats.
//!
//! Source: opencontainers/image-spec `image-index.md`, `manifest.md`.

use serde::Deserialize;

use crate::reference::is_digest;

/// Docker's limit is slightly lower.
const MAX_LAYERS: usize = 128;

const LAYER_TYPES: [&str; 2] = ["application/vnd.oci.image.layer.", "application/vnd.docker.image.rootfs."];

/// The platform of this machine: its architecture, and the variant that every such processor supports.
#[cfg(target_arch = "x86_64")]
const PLATFORM: (&str, &str) = ("amd64", "v1");
#[cfg(target_arch = "aarch64")]
const PLATFORM: (&str, &str) = ("arm64", "v8");

/// The blobs of an image for this machine.
#[derive(Debug, Clone)]
pub struct Manifest {
    /// Of the document that the reference named, which may be an index.
    pub digest: String,
    pub(crate) config: Descriptor,
    /// Lowest first.
    pub(crate) layers: Vec<Descriptor>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    media_type: String,
    pub digest: String,
    pub size: u64,
    platform: Option<Platform>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Platform {
    #[serde(default)]
    os: String,
    #[serde(default)]
    architecture: String,
    variant: Option<String>,
}

/// A document that a registry serves as a manifest.
#[derive(Debug)]
pub(crate) enum Document {
    /// An index, with its entry for this machine.
    Index(Descriptor),
    Image {
        config: Descriptor,
        layers: Vec<Descriptor>,
    },
}

impl Manifest {
    /// The compressed size of all layers.
    pub fn download_bytes(&self) -> u64 {
        self.layers.iter().fold(0, |sum, layer| sum.saturating_add(layer.size))
    }
}

impl Platform {
    /// Fails unless this machine can run the platform's programs.
    pub fn check(&self) -> Result<(), String> {
        if self.os == "linux" && self.architecture == PLATFORM.0 {
            return Ok(());
        }
        Err(format!("the image is for {}/{}, but this node is linux/{}", self.os, self.architecture, PLATFORM.0))
    }

    fn is_baseline(&self) -> bool {
        self.check().is_ok() && self.variant.as_deref().is_none_or(|variant| ["", PLATFORM.1].contains(&variant))
    }
}

impl Document {
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Fields {
            manifests: Option<Vec<Descriptor>>,
            config: Option<Descriptor>,
            layers: Option<Vec<Descriptor>>,
        }
        let fields = serde_json::from_slice(bytes).map_err(|error| format!("the manifest is invalid: {error}"))?;
        match fields {
            Fields { manifests: Some(entries), config: None, layers: None } => Self::index(entries),
            Fields { manifests: None, config: Some(config), layers: Some(layers) } => Self::image(config, layers),
            _ => Err("the manifest is neither an OCI nor a Docker schema 2 image or index".to_owned()),
        }
    }

    fn index(entries: Vec<Descriptor>) -> Result<Self, String> {
        let entry = entries.into_iter().find(|entry| entry.platform.as_ref().is_some_and(Platform::is_baseline));
        let entry = entry.ok_or_else(|| format!("the index has no image for linux/{}", PLATFORM.0))?;
        entry.check_digest()?;
        Ok(Self::Index(entry))
    }

    fn image(config: Descriptor, layers: Vec<Descriptor>) -> Result<Self, String> {
        if !(1..=MAX_LAYERS).contains(&layers.len()) {
            return Err(format!("the image has {} layers, but must have 1 to {MAX_LAYERS}", layers.len()));
        }
        config.check_digest()?;
        for layer in &layers {
            layer.check_digest()?;
            let kind = &layer.media_type;
            if !LAYER_TYPES.iter().any(|prefix| kind.starts_with(prefix)) || kind.ends_with("+encrypted") {
                return Err(format!("layers of the type `{kind}` are not supported"));
            }
        }
        Ok(Self::Image { config, layers })
    }
}

impl Descriptor {
    /// The digest becomes part of a URL.
    fn check_digest(&self) -> Result<(), String> {
        if is_digest(&self.digest) { Ok(()) } else { Err("the manifest has a digest that is not SHA-256".to_owned()) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn descriptor(digit: &str) -> Value {
        json!({"mediaType": "application/vnd.oci.image.layer.v1.tar", "digest": format!("sha256:{}", digit.repeat(64)), "size": 1})
    }

    fn parse(document: &Value) -> Result<Document, String> {
        Document::parse(document.to_string().as_bytes())
    }

    #[test]
    fn an_index_yields_the_baseline_image_of_this_machine() {
        let entry = |digit, platform: Value| {
            let mut entry = descriptor(digit);
            entry["platform"] = platform;
            entry
        };
        let mut entries = vec![
            entry("1", json!({"os": "unknown", "architecture": "unknown"})),
            entry("2", json!({"os": "windows", "architecture": PLATFORM.0})),
            entry("3", json!({"os": "linux", "architecture": PLATFORM.0, "variant": "v9"})),
            descriptor("4"),
        ];
        assert!(parse(&json!({"manifests": entries})).unwrap_err().contains("no image for linux/"));
        entries.push(entry("5", json!({"os": "linux", "architecture": PLATFORM.0})));
        let Document::Index(chosen) = parse(&json!({"manifests": entries})).unwrap() else { panic!("not an index") };
        assert!(chosen.digest.ends_with('5'));
    }

    #[test]
    fn unusable_manifests_are_refused_with_the_cause() {
        let image = |layers: Vec<Value>| json!({"config": descriptor("0"), "layers": layers});
        let layer_with = |key: &str, value: &str| {
            let mut layer = descriptor("1");
            layer[key] = value.into();
            image(vec![layer])
        };
        assert!(parse(&image(vec![descriptor("1"); MAX_LAYERS])).is_ok());
        for (document, cause) in [
            (image(vec![]), "has 0 layers"),
            (image(vec![descriptor("1"); MAX_LAYERS + 1]), "has 129 layers"),
            (layer_with("digest", "sha256:../../x"), "not SHA-256"),
            (layer_with("mediaType", "application/vnd.cncf.helm.chart.content.v1.tar+gzip"), "not supported"),
            (layer_with("mediaType", "application/vnd.oci.image.layer.v1.tar+gzip+encrypted"), "not supported"),
            (layer_with("size", "1"), "invalid"),
            (json!({"schemaVersion": 1, "fsLayers": []}), "neither"),
            (json!({"manifests": [], "config": descriptor("0"), "layers": []}), "neither"),
        ] {
            let error = parse(&document).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
