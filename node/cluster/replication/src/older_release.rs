//! Keeps this binary out of a cluster that an older release runs below the oldest level that is served here.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use protocol::{
    NodeId,
    cluster::NodeTable,
    level::FeatureLevel,
    peer::level::{Capabilities, GetCapabilities},
};
use raft_store::{Store, StoreError};
use tokio::runtime::Handle;
use whisp_transport::peers::{PeerError, Peers};

use crate::raft::group;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// This release serves the call a moment after it begins to listen. Others do so only with a quorum, or never.
const UNSERVED_FOR: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The refusal to start beside the node with this name or address.
#[derive(Debug, thiserror::Error)]
#[error(
    "node {0} runs an older release below feature level {level}, which this release cannot run beside; no data was \
     changed. Either upgrade all nodes as far as 0.7.0 and run `whisp cluster finalize`, or stop all nodes and then \
     start them with this release",
    level = FeatureLevel::OLDEST_SERVED
)]
pub struct OlderRelease(pub String);

/// What a member has answered.
pub(crate) enum Release {
    Older,
    This { data_version: FeatureLevel },
    Silent,
}

/// The answer of a node whose groups have not started.
pub(crate) fn capabilities_of(store: &Store) -> Capabilities {
    let version = env!("CARGO_PKG_VERSION").to_owned();
    Capabilities { version, highest: FeatureLevel::NEWEST, data_version: store.data_version(), shards: Vec::new() }
}

/// Tells peers from now on that this node is of this release.
pub fn announce(peers: &Peers, store: &Store, runtime: &Handle) {
    let store = store.clone();
    peers.serve(runtime, move |_, _: GetCapabilities| std::future::ready(capabilities_of(&store)));
}

/// Asks a member with `call`, which sends [`GetCapabilities`] within the given time.
pub(crate) async fn ask<F>(call: impl Fn(Duration) -> F) -> Release
where
    F: Future<Output = Result<Capabilities, PeerError>>,
{
    let deadline = Instant::now() + UNSERVED_FOR;
    loop {
        match call(CALL_TIMEOUT).await {
            Ok(answer) if answer.highest < FeatureLevel::NEWEST => return Release::Older,
            Ok(answer) => return Release::This { data_version: answer.data_version },
            Err(PeerError::Unserved(_)) if Instant::now() < deadline => tokio::time::sleep(RETRY_DELAY).await,
            Err(PeerError::Unserved(_)) => return Release::Older,
            Err(_) => return Release::Silent,
        }
    }
}

/// The first of the members beside `me` that runs an older release, if the data in `store` needs a migration.
///
/// # Errors
/// If the store cannot be read.
pub async fn find(peers: &Peers, store: &Store, me: NodeId) -> Result<Option<OlderRelease>, StoreError> {
    if store.data_version() >= FeatureLevel::OLDEST_SERVED {
        return Ok(None);
    }
    let table = group::setting::<NodeTable>(store, NodeTable::SETTING)?.map(|table| table.value).unwrap_or_default();
    let answers = table.members().filter(|member| member.node != me).map(|member| async move {
        let release = ask(|timeout| peers.call_address(&member.address, &GetCapabilities, timeout)).await;
        matches!(release, Release::Older).then(|| OlderRelease(member.name.clone()))
    });
    Ok(join_all(answers).await.into_iter().flatten().next())
}
