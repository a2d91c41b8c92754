//! Image references: `[REGISTRY/]REPOSITORY[:TAG][@DIGEST]`.
//!
//! `oci-client` has a parser too, but it reports every mistake as "invalid reference format".
//!
//! Source: distribution/reference `reference.go`, `normalize.go`.

use std::{fmt, str::FromStr};

const DOCKER_HUB: &str = "docker.io";
const DEFAULT_TAG: &str = "latest";
const MAX_NAME_LENGTH: usize = 255;
const MAX_TAG_LENGTH: usize = 128;

/// A reference with Docker's defaults filled in: `alpine` is `docker.io/library/alpine:latest`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Reference {
    registry: String,
    repository: String,
    /// A tag, or a digest if `is_pinned`. A digest takes precedence over a tag.
    version: String,
    is_pinned: bool,
}

/// Why a text is not an image reference. Never quotes the text, which may be long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    #[error("the name is empty")]
    Empty,
    #[error("the name must not begin with a URL scheme")]
    Scheme,
    #[error("the name is longer than {MAX_NAME_LENGTH} characters")]
    TooLong,
    #[error("the registry must be a host name or IPv4 address, with an optional port from 1 to 65535")]
    Registry,
    #[error("the repository must be in lower case")]
    UpperCase,
    #[error("each part of the repository must be letters and digits, joined by '.', '_', '__' or '-'")]
    Repository,
    #[error("the tag must be 1 to {MAX_TAG_LENGTH} letters, digits, '_', '.' or '-', and not begin with '.' or '-'")]
    Tag,
    #[error("the digest must be 'sha256:' and 64 lower-case hexadecimal digits")]
    Digest,
}

impl Reference {
    /// `HOST[:PORT]`.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    pub fn repository(&self) -> &str {
        &self.repository
    }

    /// The digest, if the reference has one. Its image can then never change.
    pub fn digest(&self) -> Option<&str> {
        self.is_pinned.then_some(self.version.as_str())
    }

    /// The digest, or else the tag.
    pub(crate) fn version(&self) -> &str {
        &self.version
    }
}

impl FromStr for Reference {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, ReferenceError> {
        if text.contains("://") {
            return Err(ReferenceError::Scheme);
        }
        let (text, digest) = text.split_once('@').map_or((text, None), |(text, digest)| (text, Some(digest)));
        let (name, tag) = match text.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => (name, tag),
            _ => (text, DEFAULT_TAG),
        };
        let (registry, repository) = match name.split_once('/') {
            Some(("index.docker.io", repository)) => (DOCKER_HUB, repository),
            Some((first, repository)) if first.contains(['.', ':']) || first == "localhost" => (first, repository),
            _ => (DOCKER_HUB, name),
        };
        let require = |holds: bool, error| if holds { Ok(()) } else { Err(error) };
        require(!name.is_empty(), ReferenceError::Empty)?;
        require(name.len() <= MAX_NAME_LENGTH, ReferenceError::TooLong)?;
        check_registry(registry)?;
        require(!repository.contains(|c: char| c.is_ascii_uppercase()), ReferenceError::UpperCase)?;
        require(repository.split('/').all(is_path_component), ReferenceError::Repository)?;
        require(is_tag(tag), ReferenceError::Tag)?;
        require(digest.is_none_or(is_digest), ReferenceError::Digest)?;
        let prefix = if registry == DOCKER_HUB && !repository.contains('/') { "library/" } else { "" };
        Ok(Self {
            registry: registry.to_owned(),
            repository: format!("{prefix}{repository}"),
            version: digest.unwrap_or(tag).to_owned(),
            is_pinned: digest.is_some(),
        })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.is_pinned { '@' } else { ':' };
        write!(f, "{}/{}{separator}{}", self.registry, self.repository, self.version)
    }
}

/// Checks a registry's `HOST[:PORT]`.
///
/// # Errors
/// [`ReferenceError::Registry`].
pub fn check_registry(text: &str) -> Result<(), ReferenceError> {
    let (host, port) = text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port)));
    let is_label = |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let is_port = |port: &str| !port.starts_with('+') && port.parse::<u16>().is_ok_and(|port| port > 0);
    if host.split('.').all(is_label) && port.is_none_or(is_port) { Ok(()) } else { Err(ReferenceError::Registry) }
}

pub(crate) fn is_digest(text: &str) -> bool {
    let is_hex = |hex: &str| hex.len() == 64 && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    text.strip_prefix("sha256:").is_some_and(is_hex)
}

fn is_tag(tag: &str) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    tag.len() <= MAX_TAG_LENGTH && tag.starts_with(is_word) && tag.chars().all(|c| is_word(c) || c == '.' || c == '-')
}

fn is_path_component(part: &str) -> bool {
    let is_word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_separator = |text: &str| matches!(text, "." | "_" | "__") || text.chars().all(|c| c == '-');
    part.starts_with(is_word) && part.ends_with(is_word) && part.split(is_word).all(is_separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_those_of_docker() {
        let digest = format!("sha256:{}", "0f".repeat(32));
        for (text, complete) in [
            ("alpine", "docker.io/library/alpine:latest"),
            ("index.docker.io/alpine:3", "docker.io/library/alpine:3"),
            ("a__b/c.d/e--f:T_1.x-y", "docker.io/a__b/c.d/e--f:T_1.x-y"),
            ("example.test:5000", "docker.io/library/example.test:5000"),
            ("localhost/a", "localhost/a:latest"),
            ("R.Example:8/a/b", "R.Example:8/a/b:latest"),
            (&format!("r.example/a@{digest}"), &format!("r.example/a@{digest}")),
        ] {
            assert_eq!(text.parse::<Reference>().unwrap().to_string(), complete);
            assert_eq!(complete.parse::<Reference>(), text.parse());
        }
        assert_eq!(format!("a:1@{digest}").parse::<Reference>().unwrap().digest(), Some(digest.as_str()));
    }

    #[test]
    fn each_mistake_has_its_cause() {
        use ReferenceError::{Digest, Empty, Registry, Repository, Scheme, Tag, TooLong, UpperCase};
        for (text, cause) in [
            ("", Empty),
            (":1", Empty),
            ("https://r.example/a", Scheme),
            (&"a".repeat(256), TooLong),
            ("r..example/a", Registry),
            ("r.example:x/a", Registry),
            ("r.example:65536/a", Registry),
            ("r.example#/a", Registry),
            ("me/App", UpperCase),
            ("a b", Repository),
            ("a//b", Repository),
            ("r.example/../b", Repository),
            ("a___b", Repository),
            ("é", Repository),
            ("a:", Tag),
            ("a:-b", Tag),
            ("a:1?x", Tag),
            (&format!("a:{}", "t".repeat(129)), Tag),
            ("a@sha256:0f", Digest),
            ("user@r.example/a", Digest),
        ] {
            assert_eq!(text.parse::<Reference>(), Err(cause), "{text}");
        }
    }
}
