//! The arguments and the result of [`Backend::prefetch`](super::Backend::prefetch).

use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::entity::CodeRef;

use crate::built::BuildOffer;

/// What the containers of one version will need.
pub struct PrefetchRequest {
    /// The action's.
    pub kind: String,
    /// The image, for `blackbox`.
    pub image: Option<String>,
    pub is_app: bool,
    pub code: CodeRef,
    /// It is not polled if the node has the code unpacked.
    pub read_code: BoxFuture<'static, Result<Bytes, String>>,
    pub build: Option<BuildOffer>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrefetchOutcome {
    Done,
    /// Everything is cached already, or the containers get their code with `/init`.
    Unneeded,
    NoSpace,
}
