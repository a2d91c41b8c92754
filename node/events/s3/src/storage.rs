//! A bucket as storage for the node's own large files. The operator chooses its address, so it needs no sandbox.

#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use percent_encoding::utf8_percent_encode;
use reqwest::{Method, StatusCode};
use serde::{Deserialize, de::DeserializeOwned};
use whisp_egress::parameters::{Invalid, Parameters};

use super::{
    bucket::{Bucket, ENCODED},
    client::{BucketRequest, Client, ClientError, ListRequest, MAX_KEYS, MAX_PAGE, Reply, status_error},
    retry::{RetrySchedule, is_transient},
};

/// S3's maximum number of parts in an object.
const MAX_PARTS: usize = 10_000;
/// Pages of a listing that are read.
const MAX_PAGES: usize = 100;
/// A server may take minutes to join the parts. Amazon sends whitespace meanwhile.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(15 * 60);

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
pub struct Storage(Arc<Client>);

/// A multipart upload. Its object appears on [`Self::complete`], and its parts take space until then or [`Self::abort`].
pub struct Upload {
    storage: Storage,
    key: String,
    /// The object's URL with the upload's id.
    url: String,
    etags: Vec<String>,
    bytes: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedUpload {
    key: String,
    upload_id: String,
}

impl Storage {
    pub async fn new(location: Location) -> Result<Self, StorageError> {
        if let Some(mistake) = location.0.endpoint_mistake() {
            tracing::warn!(url = location.url(), "{mistake}");
        }
        Ok(Self(Arc::new(Client::new(location.0, RetrySchedule::BACKUP).await?)))
    }

    pub async fn begin_upload(&self, key: &str) -> Result<Upload, StorageError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Begun {
            upload_id: String,
        }
        let url = format!("{}?uploads=", self.object_url(key)?);
        let Begun { upload_id } = parse(&self.0.send(&BucketRequest::new(Method::POST, url)).await?)?;
        self.upload(key, &upload_id)
    }

    /// Up to 1,000 uploads whose keys begin with `prefix`, and that were neither completed nor aborted.
    pub async fn unfinished_uploads(&self, prefix: &str) -> Result<Vec<Upload>, StorageError> {
        let mut uploads = self.list_uploads(prefix).await?;
        if uploads.is_empty() {
            // MinIO takes a prefix for a whole key, but lists all uploads without one.
            uploads = match self.list_uploads("").await {
                // A policy may confine the credentials to their prefix.
                Err(StorageError(ClientError::Status { status: 400 | 401 | 403, .. })) => Vec::new(),
                listed => listed?,
            };
        }
        let ours = uploads.iter().filter(|upload| upload.key.starts_with(prefix));
        ours.map(|upload| self.upload(&upload.key, &upload.upload_id)).collect()
    }

    async fn list_uploads(&self, prefix: &str) -> Result<Vec<ListedUpload>, StorageError> {
        #[derive(Deserialize)]
        struct Listing {
            #[serde(default, rename = "Upload")]
            uploads: Vec<ListedUpload>,
        }
        let url = format!("{}?uploads=&prefix={}", self.0.bucket.url, utf8_percent_encode(prefix, ENCODED));
        let request = BucketRequest { max_bytes: MAX_PAGE, ..BucketRequest::new(Method::GET, url) };
        let Listing { uploads } = parse(&self.0.send(&request).await?)?;
        Ok(uploads)
    }

    /// The first 100,000 keys that begin with `prefix`.
    pub async fn keys(&self, prefix: &str) -> Result<Vec<String>, StorageError> {
        let (mut keys, mut cursor) = (Vec::new(), None);
        for _ in 0..MAX_PAGES {
            let request = ListRequest { prefix, delimiter: None, cursor: cursor.as_deref(), limit: MAX_KEYS };
            let page = self.0.list(&request).await?;
            keys.extend(page.objects.into_iter().map(|object| object.key));
            cursor = page.cursor;
            if cursor.is_none() {
                break;
            }
        }
        Ok(keys)
    }

    pub async fn delete(&self, key: &str) -> Result<(), StorageError> {
        Ok(self.0.delete(key).await.map(drop)?)
    }

    fn upload(&self, key: &str, id: &str) -> Result<Upload, StorageError> {
        let url = format!("{}?uploadId={}", self.object_url(key)?, utf8_percent_encode(id, ENCODED));
        Ok(Upload { storage: self.clone(), key: key.to_owned(), url, etags: Vec::new(), bytes: 0 })
    }

    fn object_url(&self, key: &str) -> Result<String, ClientError> {
        Ok(self.0.bucket.object_url(key)?)
    }
}

impl Upload {
    /// Appends a part. All but the last must have the same size, of at least 5 MiB.
    pub async fn write(&mut self, part: Bytes) -> Result<(), StorageError> {
        if self.etags.len() == MAX_PARTS {
            return Err(ClientError::Other(format!("an object can have at most {MAX_PARTS} parts")).into());
        }
        let url = format!("{}&partNumber={}", self.url, self.etags.len() + 1);
        let request = BucketRequest::upload(url, part).await?;
        let reply = self.storage.0.send(&request).await?;
        let etag = reply.header("etag").ok_or_else(|| ClientError::Other("the response has no ETag".to_owned()))?;
        self.etags.push(quick_xml::escape::escape(etag).into_owned());
        self.bytes += request.body.len() as u64;
        Ok(())
    }

    pub async fn complete(&self) -> Result<(), StorageError> {
        let part = |(number, etag)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        let parts: String = (1..).zip(&self.etags).map(part).collect();
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let request = BucketRequest {
            body: body.into(),
            max_bytes: MAX_PAGE,
            timeout: COMPLETION_TIMEOUT,
            ..BucketRequest::new(Method::POST, self.url.clone())
        };
        let Err(error) = self.storage.0.retries.run(|| self.try_to_complete(&request)).await else { return Ok(()) };
        // If only the response was lost, the object exists, and a retry finds no upload.
        let is_in_doubt = is_transient(&error) || matches!(error, ClientError::Status { status: 404, .. });
        match self.is_stored().await {
            Ok(true) => Ok(()),
            Err(cause) if is_in_doubt => {
                Err(ClientError::Other(format!("{error}; the object may exist, but cannot be listed: {cause}")).into())
            }
            Ok(false) | Err(_) => Err(error.into()),
        }
    }

    async fn try_to_complete(&self, request: &BucketRequest) -> Result<(), ClientError> {
        let reply = self.storage.0.send_once(request).await?;
        // S3 sends the status 200 before it knows the outcome.
        let body = String::from_utf8_lossy(&reply.body);
        if body.contains("<CompleteMultipartUploadResult") {
            Ok(())
        } else if body.contains("<Error") {
            Err(status_error(StatusCode::OK, &reply))
        } else {
            Err(ClientError::Connection("the response ended without the upload's outcome".to_owned()))
        }
    }

    /// Lists the object, because a `HEAD` request would need the permission to read backups.
    async fn is_stored(&self) -> Result<bool, ClientError> {
        let request = ListRequest { prefix: &self.key, delimiter: None, cursor: None, limit: MAX_KEYS };
        let page = self.storage.0.list(&request).await?;
        Ok(page.objects.iter().any(|object| object.key == self.key && object.size == self.bytes))
    }

    pub async fn abort(&self) -> Result<(), StorageError> {
        match self.storage.0.send(&BucketRequest::new(Method::DELETE, self.url.clone())).await {
            Ok(_) | Err(ClientError::Status { status: 404, .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

fn parse<T: DeserializeOwned>(reply: &Reply) -> Result<T, ClientError> {
    quick_xml::de::from_str(&String::from_utf8_lossy(&reply.body))
        .map_err(|error| ClientError::Other(format!("the response is not from an S3 server: {error}")))
}
