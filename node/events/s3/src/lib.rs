//! A client for S3-compatible buckets, which the `s3` package and the node's backups share.
//!
//! | module | job |
//! | --- | --- |
//! | `bucket` | the address and the credentials |
//! | `client`, `retry`, `listing` | requests and responses |
//! | `storage` | multipart uploads |

mod bucket;
mod client;
mod listing;
mod retry;
pub mod storage;

pub use self::{
    bucket::{Bucket, CREDENTIALS, MAX_KEY},
    client::{Client, ClientError, ListRequest, MAX_KEYS, Reply},
    listing::{Object, Page},
    retry::RetrySchedule,
};
