//! One request of an owner or an operator to delete records.

use std::time::{Duration, Instant};

use protocol::{EntityName, peer::leader::Which};
use whisp_admin_api::DeletedRecords;
use whisp_base::{clock, task::boxed};
use whisp_cluster::raft::Groups;
use whisp_entities::EntityError;
use whisp_records::activations::deletion::delete_records;

/// A request ends with the first batch after this time, and the client continues with another. It is short, so that
/// the deletion stops with its client.
const WORK_TIME: Duration = Duration::from_millis(500);

/// Deletes the records of `name`, or of all names, that started at `upto_ms` or earlier.
#[boxed]
pub(crate) async fn run(
    groups: &Groups,
    namespace: &EntityName,
    name: Option<String>,
    upto_ms: u64,
) -> Result<DeletedRecords, EntityError> {
    // A time in the future would let new records keep the deletion going.
    let upto_ms = upto_ms.min(clock::unix_ms());
    let scope = name.as_deref().unwrap_or("all functions");
    groups.audit(format!("delete the records of {scope} in {namespace} up to {upto_ms}")).await?;
    let which = Which { name, since_ms: None, upto_ms: Some(upto_ms) };
    let progress = delete_records(groups, namespace, which, Instant::now() + WORK_TIME).await?;
    Ok(DeletedRecords { deleted: progress.deleted, next: progress.next_upto_ms })
}
