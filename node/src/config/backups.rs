//! `[backups]`: the recipients of all backups, and the schedule.

use std::{fmt, path::PathBuf, time::Duration};

use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use whisp_s3::storage::Location;

use super::{ConfigError, HumanDuration, file::read_text};
use crate::backup_encryption::{Recipient, parse_recipients};

const DEFAULT_INTERVAL: Duration = Duration::from_hours(24);
/// Names have a resolution of one second.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_hours(365 * 24);
const DEFAULT_KEEP: usize = 7;
const MAX_KEEP: usize = 10_000;
const MAX_RECIPIENTS: usize = 16;
const MAX_PREFIX: usize = 512;

#[derive(Debug, Clone)]
pub(crate) struct Backups {
    pub destination: Place,
    pub recipients: Vec<Recipient>,
    pub interval: Duration,
    /// 0 means that nothing is deleted.
    pub keep: usize,
    /// Whether backups include the packages of downloaded toolchains.
    pub toolchains: bool,
}

/// Displays as the text that precedes a backup's name.
#[derive(Debug, Clone)]
pub(crate) enum Place {
    Directory(PathBuf),
    /// `prefix` is empty or ends with a slash.
    Bucket {
        location: Location,
        prefix: String,
    },
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    directory: Option<PathBuf>,
    recipients: Vec<String>,
    interval: Option<HumanDuration>,
    keep: Option<usize>,
    toolchains: bool,
    s3: RawBucket,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawBucket {
    bucket: Option<String>,
    prefix: Option<String>,
    region: Option<String>,
    endpoint: Option<String>,
    path_style: Option<bool>,
    ca_file: Option<PathBuf>,
    access_key_id: Option<String>,
    secret_access_key: Option<String>,
    secret_access_key_file: Option<PathBuf>,
}

impl Backups {
    /// The age at which the last backup is too old.
    pub fn max_age(&self) -> Duration {
        2 * self.interval
    }

    /// Changes with the destination and the recipients.
    pub fn fingerprint(&self) -> [u8; 32] {
        let hash = Sha256::new_with_prefix(self.destination.to_string());
        self.recipients.iter().fold(hash, |hash, key| hash.chain_update(key.to_string())).finalize().into()
    }
}

impl Raw {
    pub fn recipients(&self) -> Result<Vec<Recipient>, ConfigError> {
        let invalid = |reason: String| ConfigError::invalid("backups.recipients", reason);
        if self.recipients.len() > MAX_RECIPIENTS {
            return Err(invalid(format!("must have at most {MAX_RECIPIENTS} public keys")));
        }
        parse_recipients(self.recipients.iter().map(String::as_str)).map_err(invalid)
    }

    /// `None` if no backups are scheduled.
    pub fn checked(self) -> Result<Option<Backups>, ConfigError> {
        let recipients = self.recipients()?;
        let invalid = |key, reason: &str| Err(ConfigError::invalid(key, reason));
        let destination = match (self.directory, self.s3 != RawBucket::default()) {
            (None, false) if self.interval.is_none() && self.keep.is_none() && !self.toolchains => return Ok(None),
            (None, false) => return invalid("backups", "needs a destination; set directory or [backups.s3]"),
            (Some(_), true) => return invalid("backups", "set either directory or [backups.s3]"),
            (Some(path), false) if path.is_absolute() => Place::Directory(path),
            (Some(_), false) => return invalid("backups.directory", "must be an absolute path"),
            (None, true) => self.s3.checked().map_err(|reason| ConfigError::invalid("backups.s3", reason))?,
        };
        if recipients.is_empty() {
            let reason =
                format!("must have 1 to {MAX_RECIPIENTS} public keys; `whisp cluster backup-key FILE` creates one");
            return invalid("backups.recipients", &reason);
        }
        let interval = self.interval.map_or(DEFAULT_INTERVAL, Duration::from);
        if !(MIN_INTERVAL..=MAX_INTERVAL).contains(&interval) {
            return invalid("backups.interval", "must be 1s to 365d");
        }
        let keep = self.keep.unwrap_or(DEFAULT_KEEP);
        if keep > MAX_KEEP {
            return invalid("backups.keep", &format!("must be at most {MAX_KEEP}, or 0 to delete nothing"));
        }
        Ok(Some(Backups { destination, recipients, interval, keep, toolchains: self.toolchains }))
    }
}

impl RawBucket {
    fn checked(self) -> Result<Place, String> {
        let secret = match (self.secret_access_key, &self.secret_access_key_file) {
            (Some(_), Some(_)) => return Err("set either secret_access_key or secret_access_key_file".to_owned()),
            (None, Some(file)) => Some(read_text(file)?.trim().to_owned()),
            (secret, None) => secret,
        };
        if [&self.bucket, &self.access_key_id, &secret].iter().any(|value| value.as_deref().is_none_or(str::is_empty)) {
            return Err("needs bucket, access_key_id, and secret_access_key or secret_access_key_file".to_owned());
        }
        let certificates = self.ca_file.as_deref().map(read_text).transpose()?;
        if certificates.as_ref().is_some_and(|pem| !pem.contains("-----BEGIN CERTIFICATE-----")) {
            return Err("ca_file holds no PEM certificate".to_owned());
        }
        let parameters = [
            ("bucket", "bucket", json!(self.bucket)),
            ("region", "region", json!(self.region)),
            ("endpoint", "endpoint", json!(self.endpoint)),
            ("pathStyle", "path_style", json!(self.path_style)),
            ("caCertificate", "ca_file", json!(certificates)),
            ("accessKeyId", "access_key_id", json!(self.access_key_id)),
            ("secretAccessKey", "secret_access_key", json!(secret)),
        ];
        let given = parameters.iter().filter(|(_, _, value)| *value != Value::Null);
        let location = Location::parse(&given.map(|(name, _, value)| ((*name).to_owned(), value.clone())).collect());
        let location = location
            .map_err(|error| parameters.iter().fold(error.0, |text, (name, key, _)| text.replace(name, key)))?;

        let prefix = self.prefix.unwrap_or_default();
        let prefix = prefix.trim_matches('/');
        if prefix.is_empty() {
            return Ok(Place::Bucket { location, prefix: String::new() });
        }
        let is_invalid = |segment| matches!(segment, "" | "." | "..");
        if prefix.len() > MAX_PREFIX || prefix.contains(char::is_control) || prefix.split('/').any(is_invalid) {
            return Err(format!("prefix must be a path such as \"backups/prod\", of at most {MAX_PREFIX} bytes"));
        }
        Ok(Place::Bucket { location, prefix: format!("{prefix}/") })
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.join("").display().fmt(f),
            Self::Bucket { location, prefix } => write!(f, "{}/{prefix}", location.url()),
        }
    }
}

/// Leaves the secret out.
impl fmt::Debug for Raw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Raw").field("directory", &self.directory).finish_non_exhaustive()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const KEY: &str = "recipients = ['age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p']";
    const BUCKET: &str = "[s3]\nbucket = 'b'\naccess_key_id = 'a'";

    fn parse(text: &str) -> Result<Option<Backups>, String> {
        toml::from_str::<Raw>(text).unwrap().checked().map_err(|error| error.to_string())
    }

    pub fn in_directory(path: &str) -> Backups {
        parse(&format!("{KEY}\ndirectory = '{path}'")).unwrap().unwrap()
    }

    #[test]
    fn a_bucket_has_a_prefix_and_a_secret_that_is_never_shown() {
        let secret = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&secret, "hunter2\n").unwrap();
        let text = format!("{KEY}\n{BUCKET}\nprefix = '/a/b'\nsecret_access_key_file = {:?}", secret.path());
        let backups = parse(&text).unwrap().unwrap();
        assert_eq!(backups.destination.to_string(), "https://b.s3.us-east-1.amazonaws.com/a/b/");
        assert!(!format!("{backups:?}").contains("hunter2"));
    }

    #[test]
    fn no_setting_is_ignored_and_invalid_ones_are_named() {
        assert!(parse("[s3]").unwrap().is_none() && parse(KEY).unwrap().is_none());
        let (directory, bucket) =
            (format!("{KEY}\ndirectory = '/a'"), format!("{KEY}\n{BUCKET}\nsecret_access_key = 's'"));
        for (text, expected) in [
            ("keep = 3".to_owned(), "needs a destination"),
            (format!("directory = '/a'\n{bucket}"), "either directory or"),
            (format!("{KEY}\ndirectory = 's3://b'"), "absolute path"),
            ("directory = '/a'".to_owned(), "backups.recipients: must have 1 to 16"),
            ("directory = '/a'\nrecipients = ['age1x']".to_owned(), "entry 1 is not an age public key"),
            ("directory = '/a'\nrecipients = ['AGE-SECRET-KEY-1X']".to_owned(), "entry 1 is a private key"),
            (format!("{directory}\ninterval = '0s'"), "backups.interval"),
            (format!("{directory}\nkeep = 10001"), "backups.keep"),
            (format!("{KEY}\n{BUCKET}"), "backups.s3: needs bucket"),
            (format!("{bucket}\nsecret_access_key_file = '/a'"), "either secret_access_key or"),
            (format!("{bucket}\nprefix = 'a/../b'"), "prefix must be"),
            (format!("{bucket}\nca_file = '/nonexistent'"), "cannot read /nonexistent"),
            (format!("{bucket}\nendpoint = 'http://127.0.0.1'\npath_style = false"), "Without path_style"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("KEY-1X"), "{text}: {error}");
        }
    }

    #[test]
    fn the_fingerprint_is_frozen() {
        let frozen = "ddab329d889ef4fc8ebb06429dbb45a231268599080ea0a5b1b6eff1db55ebfe";
        assert_eq!(hex::encode(in_directory("/backups").fingerprint()), frozen);
    }
}
