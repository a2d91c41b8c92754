//! Missing and damaged code, as `whisp status` and `whisp cluster verify` describe it.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use protocol::NodeId;
use raft_store::GroupId;
use whisp_admin_api::{CODE_GROUP, Severity};
use whisp_cluster::{
    blobs::{MissingCode, SharedBlobs, packages::MissingToolchains},
    raft::consistency::{Compared, Replica, Verdict},
};

/// Maximum number of versions that a problem names.
const MAX_NAMED: usize = 10;

/// The severity, message and fix of the problem.
pub(super) fn describe(missing: &MissingCode) -> (Severity, String, &'static str) {
    let versions = list(&missing.versions);
    let message = format!("the code of {versions} is missing or damaged on this node: {}", missing.cause);
    if missing.is_lost {
        let fix = "start any node that is down, or copy the files back to `blobs` in the data directory; otherwise \
                   upload the code again with `whisp action update` or `whisp app deploy`, and remove versions that \
                   are still listed with `whisp action history NAME --delete VERSION`";
        (Severity::Error, message, fix)
    } else {
        (Severity::Warning, message, "remove that cause; the node retries the repair every minute")
    }
}

/// The message and fix of the problem.
pub(super) fn describe_toolchains(missing: &MissingToolchains) -> (String, &'static str) {
    let (names, versions) = (list(&missing.names), list(&missing.versions));
    let message = format!("this node lacks packages of {names}, used by {versions}: {}", missing.cause);
    let fix = "start any node that is down, or set `toolchains.channel` to a channel that has the packages; the node \
               retries every minute. Otherwise deploy those actions and apps again with --no-cache";
    (message, fix)
}

fn list(names: &BTreeSet<String>) -> String {
    let named: Vec<&str> = names.iter().take(MAX_NAMED).map(String::as_str).collect();
    match names.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// Verifies the code on the replicas of `meta` that responded in `groups`. `None`: it is intact on all of them.
pub(super) async fn verify(blobs: &SharedBlobs, groups: &[Compared], within: Duration) -> Option<Compared> {
    let meta = groups.iter().find(|compared| compared.group == GroupId::Meta.to_string())?;
    let responsive: Vec<&Replica> = meta.replicas.iter().filter(|replica| replica.sum.is_some()).collect();
    let outcomes = join_all(responsive.iter().map(|replica| blobs.verify_on(NodeId(replica.node), within))).await;
    let mut verdict = Verdict::Unknown;
    let mut replicas = Vec::new();
    for (replica, outcome) in responsive.into_iter().zip(outcomes) {
        let error = match outcome {
            Ok(0) => continue,
            Ok(count) => {
                verdict = Verdict::Different;
                format!("missing or damaged files: {count}")
            }
            Err(cause) => cause,
        };
        replicas.push(Replica { sum: None, error: Some(error), ..replica.clone() });
    }
    (!replicas.is_empty()).then(|| Compared {
        group: CODE_GROUP.to_owned(),
        verdict,
        index: None,
        replicas,
        error: None,
    })
}
