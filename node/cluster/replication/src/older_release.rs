//! Keeps this binary out of a cluster that an older release runs below the oldest level that is served here.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use protocol::{
    NodeId,
    cluster::NodeTable,
    level::FeatureLevel,
    peer::{Call, PeerCall},
};
use raft_store::{Store, StoreError};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use whisp_transport::peers::{PeerError, Peers};

use crate::raft::group;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// This release serves the call a moment after it begins to listen.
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

/// Asks for the data version of a node that may not have started its groups. No older release serves it.
#[derive(Serialize, Deserialize)]
pub(crate) struct GetDataVersion;

impl PeerCall for GetDataVersion {
    const CALL: Call = Call::GET_DATA_VERSION;
    type Answer = FeatureLevel;
}

/// Tells peers from now on that this node is of this release.
pub fn announce(peers: &Peers, store: &Store, runtime: &Handle) {
    let store = store.clone();
    peers.serve(runtime, move |_, _: GetDataVersion| std::future::ready(store.data_version()));
}

/// Asks a member with `call`, which sends [`GetDataVersion`] within the given time.
pub(crate) async fn ask<F>(call: impl Fn(Duration) -> F) -> Release
where
    F: Future<Output = Result<FeatureLevel, PeerError>>,
{
    let deadline = Instant::now() + UNSERVED_FOR;
    loop {
        match call(CALL_TIMEOUT).await {
            Ok(data_version) => return Release::This { data_version },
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
        let release = ask(|timeout| peers.call_address(&member.address, &GetDataVersion, timeout)).await;
        matches!(release, Release::Older).then(|| OlderRelease(member.name.clone()))
    });
    Ok(join_all(answers).await.into_iter().flatten().next())
}
