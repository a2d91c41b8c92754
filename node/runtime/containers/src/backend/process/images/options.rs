//! Settings for images, and the choice of the kinds that run in them.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use protocol::ByteSize;
use whisp_egress::Egress;
use whisp_images::Reference;

use crate::backend::docker::ImageConfig;

/// The entry of [`ImageSettings::kinds`] for `openwhisk/dockerskeleton`, named after `wsk`'s `--native`.
const NATIVE: &str = "native";

/// The `[images]` section.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ImageSettings {
    /// Kinds and families that run in their images. Default: the families for which the host has no interpreter.
    pub kinds: Option<Vec<String>>,
    /// Disk space for all images. Default 20 GB.
    pub cache: ByteSize,
    /// Of one image's layers, both compressed and unpacked. Default 8 GB.
    pub max_size: ByteSize,
    /// For downloading and unpacking one image, including the wait for other downloads. Default 10 min.
    pub pull_timeout: Duration,
    /// `HOST[:PORT]` of the registries that speak plain HTTP.
    pub insecure_registries: Vec<String>,
    /// PEM certificates of further authorities for registries.
    pub authorities: Vec<String>,
}

impl Default for ImageSettings {
    fn default() -> Self {
        Self {
            kinds: None,
            cache: ByteSize::mib(20 << 10),
            max_size: ByteSize::mib(8 << 10),
            pull_timeout: Duration::from_secs(600),
            insecure_registries: Vec::new(),
            authorities: Vec::new(),
        }
    }
}

/// Everything that the process back end needs to run images.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ImageOptions {
    pub settings: ImageSettings,
    /// For the cache alone; created if missing.
    pub directory: PathBuf,
    pub names: ImageConfig,
    /// A `config.json` from `docker login`.
    pub credentials: Option<PathBuf>,
    pub egress: Egress,
    /// Otherwise only uploaded images run.
    pub uses_registries: bool,
}

impl ImageOptions {
    /// With default settings and no credentials.
    pub fn new(directory: PathBuf, names: ImageConfig, egress: Egress) -> Self {
        Self { settings: ImageSettings::default(), directory, names, credentials: None, egress, uses_registries: true }
    }
}

/// What runs in an image although it might run without one.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Selection {
    pub kinds: BTreeSet<String>,
    pub skeleton: bool,
}

impl Selection {
    /// `interpreted` are the kinds for which the host has an interpreter.
    pub fn new(options: &ImageOptions, interpreted: &[String]) -> Result<Self, String> {
        if !options.uses_registries {
            return Ok(Self { kinds: BTreeSet::new(), skeleton: false });
        }
        Self::of(options.settings.kinds.as_deref(), &options.names, interpreted)
    }

    fn of(wanted: Option<&[String]>, names: &ImageConfig, interpreted: &[String]) -> Result<Self, String> {
        let selects = |entry: &str, kind: &str| entry == kind || entry == family(kind);
        let is_known = |entry: &str| entry == NATIVE || names.managed.keys().any(|kind| selects(entry, kind));
        if let Some(unknown) = wanted.into_iter().flatten().find(|entry| !is_known(entry)) {
            let known: Vec<&str> = names.managed.keys().map(String::as_str).collect();
            return Err(format!("images.kinds: the runtimes manifest has no `{unknown}`, only {}", known.join(" ")));
        }
        let is_selected = |kind: &&String| match wanted {
            Some(wanted) => wanted.iter().any(|entry| selects(entry, kind)),
            None => interpreted.iter().all(|other| family(other) != family(kind)),
        };
        let kinds: BTreeSet<String> = names.managed.keys().filter(is_selected).cloned().collect();
        for image in kinds.iter().filter_map(|kind| names.of_kind(kind)) {
            image.name.parse::<Reference>().map_err(|error| format!("invalid image `{}`: {error}", image.name))?;
        }
        Ok(Self { kinds, skeleton: wanted.into_iter().flatten().any(|entry| entry == NATIVE) })
    }
}

fn family(kind: &str) -> &str {
    kind.split_once(':').map_or(kind, |(family, _)| family)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Manifest;

    fn select(wanted: Option<&[&str]>, registry: &str) -> Result<(String, bool), String> {
        let names = ImageConfig { runtimes_registry: registry.to_owned(), ..ImageConfig::new(&Manifest::upstream()) };
        let wanted: Option<Vec<String>> = wanted.map(|wanted| wanted.iter().map(ToString::to_string).collect());
        let selection = Selection::of(wanted.as_deref(), &names, &["nodejs:22".to_owned(), "python:3.11".to_owned()])?;
        Ok((Vec::from_iter(selection.kinds).join(" "), selection.skeleton))
    }

    #[test]
    fn families_without_an_interpreter_are_the_default_and_a_list_replaces_them() {
        let others = "dotnet:3.1 dotnet:6.0 go:1.20 java:8 php:8.1 ruby:2.5 rust:1.34 swift:5.3 swift:5.7";
        assert_eq!(select(None, ""), Ok((others.to_owned(), false)));
        assert_eq!(select(Some(&[]), ""), Ok((String::new(), false)));
        let listed = select(Some(&["dotnet", "python:3.11", "native"]), "");
        assert_eq!(listed, Ok(("dotnet:3.1 dotnet:6.0 python:3.11".to_owned(), true)));
    }

    #[test]
    fn unknown_kinds_and_invalid_registries_are_refused() {
        assert!(select(Some(&["java:21"]), "").unwrap_err().contains("has no `java:21`, only dotnet:3.1 "));
        assert!(select(None, "https://mirror.example").unwrap_err().contains("URL scheme"));
    }
}
