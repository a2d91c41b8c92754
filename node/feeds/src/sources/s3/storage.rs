//! A bucket as storage for the node's own large files. The operator chooses its address, so it needs no sandbox.

use std::{fmt, time::Duration};

use bytes::Bytes;
use percent_encoding::utf8_percent_encode;
use reqwest::{
    Method, StatusCode,
    header::{CONTENT_LENGTH, HeaderMap},
};
use serde::{Deserialize, de::DeserializeOwned};

use super::{
    bucket::{Bucket, ENCODED},
    client::{Client, ClientError, ListRequest, MAX_KEYS, MAX_PAGE, MAX_STATUS_BODY, Reply, status_error},
};
use crate::source::{Invalid, Parameters};

const LOG_TARGET: &str = "node::feeds::s3::storage";

/// S3's maximum number of parts in an object.
const MAX_PARTS: usize = 10_000;
/// Pages of a listing that are read.
const MAX_PAGES: usize = 100;
/// The delays before repeating a request that failed transiently.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3)];

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct StorageError(#[from] ClientError);

/// The address of a bucket, with its credentials.
#[derive(Clone)]
pub struct Location(Bucket);

impl Location {
    /// # Errors
    /// If `parameters`, which are those of the `s3` package, are invalid.
    pub fn parse(parameters: &Parameters) -> Result<Self, Invalid> {
        Bucket::parse(parameters).map(Self)
    }

    /// Without a trailing slash.
    pub fn url(&self) -> &str {
        &self.0.url
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.url())
    }
}

/// A client. Each method fails with the server's error, or the connection's, after two retries if that is transient.
#[derive(Clone)]
pub struct Storage(Client);

/// A multipart upload. Its object appears on [`Self::complete`], and its parts take space until then or [`Self::abort`].
pub struct Upload {
    storage: Storage,
    /// The object's URL with the upload's id.
    url: String,
    etags: Vec<String>,
}

impl Storage {
    pub async fn new(location: Location) -> Result<Self, StorageError> {
        Ok(Self(Client::new(location.0).await?))
    }

    pub async fn begin_upload(&self, key: &str) -> Result<Upload, StorageError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Begun {
            upload_id: String,
        }
        let url = format!("{}?uploads=", self.object_url(key)?);
        let Begun { upload_id } = parse(&self.send(Method::POST, &url, Bytes::new(), MAX_STATUS_BODY).await?)?;
        self.upload(key, &upload_id)
    }

    /// Up to 1,000 uploads whose keys begin with `prefix`, and that were neither completed nor aborted.
    pub async fn unfinished_uploads(&self, prefix: &str) -> Result<Vec<Upload>, StorageError> {
        #[derive(Deserialize)]
        struct Listing {
            #[serde(default, rename = "Upload")]
            uploads: Vec<Listed>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Listed {
            key: String,
            upload_id: String,
        }
        let url = format!("{}?uploads=&prefix={}", self.0.bucket.url, utf8_percent_encode(prefix, ENCODED));
        let Listing { uploads } = parse(&self.send(Method::GET, &url, Bytes::new(), MAX_PAGE).await?)?;
        let ours = uploads.iter().filter(|upload| upload.key.starts_with(prefix));
        ours.map(|upload| self.upload(&upload.key, &upload.upload_id)).collect()
    }

    /// The first 100,000 keys that begin with `prefix`.
    pub async fn keys(&self, prefix: &str) -> Result<Vec<String>, StorageError> {
        let (mut keys, mut cursor) = (Vec::new(), None);
        for _ in 0..MAX_PAGES {
            let request = ListRequest { prefix, delimiter: None, cursor: cursor.as_deref(), limit: MAX_KEYS };
            let page = retry(|| self.0.list(&request)).await?;
            keys.extend(page.objects.into_iter().map(|object| object.key));
            cursor = page.cursor;
            if cursor.is_none() {
                break;
            }
        }
        Ok(keys)
    }

    pub async fn delete(&self, key: &str) -> Result<(), StorageError> {
        Ok(retry(|| self.0.delete(key)).await.map(drop)?)
    }

    fn upload(&self, key: &str, id: &str) -> Result<Upload, StorageError> {
        let url = format!("{}?uploadId={}", self.object_url(key)?, utf8_percent_encode(id, ENCODED));
        Ok(Upload { storage: self.clone(), url, etags: Vec::new() })
    }

    fn object_url(&self, key: &str) -> Result<String, ClientError> {
        Ok(self.0.bucket.object_url(key)?)
    }

    async fn send(&self, method: Method, url: &str, body: Bytes, max_bytes: usize) -> Result<Reply, ClientError> {
        let mut headers = HeaderMap::new();
        if matches!(method, Method::POST | Method::PUT) {
            // S3 needs a length even for an empty body.
            headers.insert(CONTENT_LENGTH, body.len().into());
        }
        retry(|| self.0.send(method.clone(), url, headers.clone(), body.clone(), max_bytes)).await
    }
}

impl Upload {
    /// Appends a part. All but the last must have the same size, of at least 5 MiB.
    pub async fn write(&mut self, part: Bytes) -> Result<(), StorageError> {
        if self.etags.len() == MAX_PARTS {
            return Err(ClientError::Other(format!("an object can have at most {MAX_PARTS} parts")).into());
        }
        let url = format!("{}&partNumber={}", self.url, self.etags.len() + 1);
        let reply = self.storage.send(Method::PUT, &url, part, MAX_STATUS_BODY).await?;
        let etag = reply.header("etag").ok_or_else(|| ClientError::Other("the response has no ETag".to_owned()))?;
        self.etags.push(quick_xml::escape::escape(etag).into_owned());
        Ok(())
    }

    pub async fn complete(&self) -> Result<(), StorageError> {
        let part = |(number, etag)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        let parts: String = (1..).zip(&self.etags).map(part).collect();
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let reply = self.storage.send(Method::POST, &self.url, body.into(), MAX_STATUS_BODY).await?;
        // S3 sends the status 200 before it knows the outcome.
        if !String::from_utf8_lossy(&reply.body).contains("<CompleteMultipartUploadResult") {
            return Err(status_error(StatusCode::OK, &reply).into());
        }
        Ok(())
    }

    pub async fn abort(&self) -> Result<(), StorageError> {
        match self.storage.send(Method::DELETE, &self.url, Bytes::new(), MAX_STATUS_BODY).await {
            Ok(_) | Err(ClientError::Status { status: 404, .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

async fn retry<T, F: Future<Output = Result<T, ClientError>>>(request: impl Fn() -> F) -> Result<T, ClientError> {
    for delay in RETRY_DELAYS {
        match request().await {
            Err(error) if error.is_transient() => {
                tracing::warn!(target: LOG_TARGET, %error, "S3 request failed; retrying")
            }
            outcome => return outcome,
        }
        tokio::time::sleep(delay).await;
    }
    request().await
}

fn parse<T: DeserializeOwned>(reply: &Reply) -> Result<T, ClientError> {
    quick_xml::de::from_str(&String::from_utf8_lossy(&reply.body))
        .map_err(|error| ClientError::Other(format!("the response is not from an S3 server: {error}")))
}
