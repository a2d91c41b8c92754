//! Where a bucket is and how to authenticate to it. Credentials come only from the parameters.

use object_store::aws::AwsCredential;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use url::{Host, Url};
use whisp_egress::parameters::{Invalid, Parameters, ca_certificate, flag, missing, text};

pub const CREDENTIALS: [&str; 3] = ["accessKeyId", "secretAccessKey", "sessionToken"];
/// S3's maximum size of a key in bytes.
pub const MAX_KEY: usize = 1024;
/// What Signature Version 4 encodes in a query.
pub(super) const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const ENCODED_IN_PATH: &AsciiSet = &ENCODED.remove(b'/');
const DEFAULT_REGION: &str = "us-east-1";
/// Amazon's partitions outside `amazonaws.com`: the prefix of their regions, and their domain.
///
/// Source: botocore `data/partitions.json`.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// It has no `Debug`, because it contains credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Bucket {
    pub name: String,
    /// Without a trailing slash.
    pub url: String,
    pub region: String,
    pub ca_certificate: Option<String>,
    is_named_twice: bool,
    /// `None` for anonymous access.
    credentials: Option<(String, String, Option<String>)>,
}

impl Bucket {
    pub fn parse(parameters: &Parameters) -> Result<Self, Invalid> {
        let name = label(parameters, "bucket")?.ok_or_else(|| missing("bucket"))?;
        let region = label(parameters, "region")?.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        let endpoint = text(parameters, "endpoint")?;
        // Amazon's certificates do not cover a bucket name with dots.
        let is_path_style = flag(parameters, "pathStyle")?.unwrap_or(endpoint.is_some() || name.contains('.'));
        let endpoint = endpoint_url(&endpoint.unwrap_or_else(|| amazon_endpoint(&region)))?;
        let is_named_twice = names_bucket(&endpoint, &name);
        let url = if is_path_style { path_style(&endpoint, &name) } else { virtual_hosted(endpoint, &name)? };
        let (ca_certificate, credentials) = (ca_certificate(parameters)?, credentials(parameters)?);
        Ok(Self { name, url, region, ca_certificate, is_named_twice, credentials })
    }

    /// Set if the endpoint seems to be the bucket's own URL. That is not refused, because a proxy's path or host may
    /// happen to have the bucket's name.
    pub fn endpoint_mistake(&self) -> Option<&'static str> {
        self.is_named_twice.then_some(
            "The endpoint already has the bucket's name, so the server may take the name for a part of each key. \
             Remove the bucket from the endpoint.",
        )
    }

    pub fn credential(&self) -> Option<AwsCredential> {
        self.credentials.clone().map(|(key_id, secret_key, token)| AwsCredential { key_id, secret_key, token })
    }

    /// The URL of exactly the object `key`.
    ///
    /// # Errors
    /// If the key has a segment `.` or `..`, which URL parsers remove even when it is encoded.
    pub fn object_url(&self, key: &str) -> Result<String, Invalid> {
        if key.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err(Invalid("A key with the segment '.' or '..' cannot be used in a URL.".to_owned()));
        }
        Ok(format!("{}/{}", self.url, utf8_percent_encode(key, ENCODED_IN_PATH)))
    }
}

/// A name that can become part of a host name or a path.
fn label(parameters: &Parameters, name: &str) -> Result<Option<String>, Invalid> {
    let is_valid = |label: &str| {
        label.len() <= 255
            && label.starts_with(|first: char| first.is_ascii_alphanumeric())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
    };
    match text(parameters, name)? {
        Some(label) if !is_valid(&label) => Err(Invalid(format!(
            "The {name} parameter must be a name of letters, digits, '.', '-' and '_', not a URL or a path."
        ))),
        label => Ok(label),
    }
}

fn amazon_endpoint(region: &str) -> String {
    let partition = PARTITIONS.into_iter().find(|(prefix, _)| region.starts_with(prefix));
    format!("https://s3.{region}.{}", partition.map_or("amazonaws.com", |(_, domain)| domain))
}

/// Whether `endpoint` has one of the forms in which providers' consoles show a bucket: `HOST/BUCKET` or
/// `BUCKET.REGION.PROVIDER.TLD`.
fn names_bucket(endpoint: &Url, bucket: &str) -> bool {
    let last_segment = endpoint.path().trim_end_matches('/').rsplit('/').next();
    let parent_domain = endpoint.domain().and_then(|domain| domain.strip_prefix(bucket)?.strip_prefix('.'));
    last_segment == Some(bucket) || parent_domain.is_some_and(|parent| parent.split('.').count() >= 3)
}

fn endpoint_url(text: &str) -> Result<Url, Invalid> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().or(url.query()).or(url.fragment()).is_none()
    };
    let invalid =
        || Invalid("The endpoint parameter must be an http or https URL without credentials or a query.".into());
    Url::parse(text).ok().filter(is_plain).ok_or_else(invalid)
}

fn path_style(endpoint: &Url, bucket: &str) -> String {
    format!("{}/{bucket}", endpoint.as_str().trim_end_matches('/'))
}

fn virtual_hosted(mut endpoint: Url, bucket: &str) -> Result<String, Invalid> {
    let invalid = || Invalid("Without pathStyle, the bucket and the endpoint must form a host name.".to_owned());
    let Some(Host::Domain(domain)) = endpoint.host() else { return Err(invalid()) };
    let host = format!("{bucket}.{domain}");
    endpoint.set_host(Some(&host)).map_err(|_| invalid())?;
    Ok(endpoint.as_str().trim_end_matches('/').to_owned())
}

fn credentials(parameters: &Parameters) -> Result<Option<(String, String, Option<String>)>, Invalid> {
    let [key_id, secret_key, token] = CREDENTIALS.map(|name| match parameters.get(name) {
        // The references of feeds and bindings are resolved before this.
        Some(value) if value.is_object() => {
            Err(Invalid(format!("The {name} parameter must be a string. Only a feed or a binding can name a secret.")))
        }
        _ => text(parameters, name),
    });
    match (key_id?, secret_key?, token?) {
        (Some(key_id), Some(secret_key), token) => Ok(Some((key_id, secret_key, token))),
        (None, None, None) => Ok(None),
        _ => Err(Invalid("Supply both accessKeyId and secretAccessKey, or no credentials for a public bucket.".into())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(parameters: &Value) -> Result<Bucket, Invalid> {
        Bucket::parse(parameters.as_object().unwrap())
    }

    #[test]
    fn the_bucket_is_in_the_host_or_the_path() {
        for (parameters, url) in [
            (json!({"bucket": "b"}), "https://b.s3.us-east-1.amazonaws.com"),
            (json!({"bucket": "b", "region": "cn-north-1"}), "https://b.s3.cn-north-1.amazonaws.com.cn"),
            (json!({"bucket": "b", "region": "eusc-de-east-1"}), "https://b.s3.eusc-de-east-1.amazonaws.eu"),
            (json!({"bucket": "b", "region": "us-isob-east-1"}), "https://b.s3.us-isob-east-1.sc2s.sgov.gov"),
            (json!({"bucket": "b", "region": "us-gov-west-1"}), "https://b.s3.us-gov-west-1.amazonaws.com"),
            (json!({"bucket": "a.b", "region": "eu-west-1"}), "https://s3.eu-west-1.amazonaws.com/a.b"),
            (json!({"bucket": "b", "endpoint": "http://[::1]:9000/s3/"}), "http://[::1]:9000/s3/b"),
            (json!({"bucket": "b", "endpoint": "https://s3.example", "pathStyle": false}), "https://b.s3.example"),
        ] {
            let bucket = parse(&parameters).unwrap();
            assert_eq!((bucket.url.as_str(), bucket.credential()), (url, None));
        }
    }

    #[test]
    fn an_endpoint_that_names_the_bucket_is_noticed() {
        for (endpoint, is_mistake) in [
            ("https://s3.example/files", true),
            ("https://s3.example/s3/files/", true),
            ("https://files.region.provider.example", true),
            ("https://files.company.example", false),
            ("https://s3.example/profiles", false),
        ] {
            let bucket = parse(&json!({"bucket": "files", "endpoint": endpoint})).unwrap();
            assert_eq!(bucket.endpoint_mistake().is_some(), is_mistake, "{endpoint}");
        }
    }

    #[test]
    fn invalid_parameters_are_named() {
        for (parameters, expected) in [
            (json!({}), "supply a 'bucket'"),
            (json!({"bucket": "s3://b"}), "The bucket parameter"),
            (json!({"bucket": ".."}), "The bucket parameter"),
            (json!({"bucket": "b", "region": "x.example/"}), "The region parameter"),
            (json!({"bucket": "b", "endpoint": "s3.example:9000"}), "The endpoint parameter"),
            (json!({"bucket": "b", "endpoint": "https://u:p@s3.example"}), "The endpoint parameter"),
            (json!({"bucket": "b", "endpoint": "http://127.0.0.1", "pathStyle": false}), "must form a host name"),
            (json!({"bucket": "b", "accessKeyId": "a"}), "Supply both"),
            (json!({"bucket": "b", "sessionToken": "t"}), "Supply both"),
            (json!({"bucket": "b", "accessKeyId": "a", "secretAccessKey": {"secret": "S"}}), "Only a feed"),
        ] {
            let error = parse(&parameters).err().unwrap().0;
            assert!(error.contains(expected), "{parameters}: {error}");
        }
    }

    #[test]
    fn a_key_addresses_only_its_object() {
        let bucket = parse(&json!({"bucket": "b", "endpoint": "http://s3.example"})).unwrap();
        let url = Url::parse(&bucket.object_url("/a b+%2e//é?#\\\n/").unwrap()).unwrap();
        assert_eq!(url.as_str(), "http://s3.example/b//a%20b%2B%252e//%C3%A9%3F%23%5C%0A/");
        for key in [".", "../other/key", "a/./b", "a/.."] {
            assert!(bucket.object_url(key).is_err(), "{key}");
        }
    }
}
