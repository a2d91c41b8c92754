//! The namespaces whose records exceed their share of a low disk.

use whisp_admin_api::{Problem, Severity};
use whisp_records::activations::disk_shares::{DiskShares, Excess};

use super::{Diagnosis, NodesError, RECORDS_OVER_SHARE};

const MAX_LISTED: usize = 10;

pub(super) fn find(diagnosis: &Diagnosis) -> Result<Vec<Problem>, NodesError> {
    let shares = diagnosis.invoker.disk_shares();
    let excesses = shares.excesses();
    let mut problems: Vec<Problem> = Vec::new();
    for (node, excess) in excesses.iter().take(MAX_LISTED) {
        let members = diagnosis.groups.node_table()?.value.0;
        let name =
            members.into_iter().find(|member| member.node == *node).map_or_else(|| node.to_string(), |it| it.name);
        let problem = describe(excess, &name, shares);
        problems.push(Problem { is_relayed: *node != diagnosis.groups.node(), ..problem });
    }
    if let Some(last) = problems.last_mut().filter(|_| excesses.len() > MAX_LISTED) {
        last.message += &format!("; {} smaller namespaces exceed their share too", excesses.len() - MAX_LISTED);
    }
    Ok(problems)
}

fn describe(excess: &Excess, node_name: &str, shares: &DiskShares) -> Problem {
    let Excess { namespace, bytes, queued_bytes, share_bytes, functions, .. } = excess;
    let is_mostly_queued = queued_bytes * 2 > *bytes;
    let subject = if is_mostly_queued { "queued calls and records" } else { "records" };
    let effect = match (shares.drops_records(namespace), shares.refuses_work(namespace)) {
        (true, _) => "its non-blocking invocations are refused, and its blocking ones get no record",
        (false, true) => {
            "its non-blocking invocations are refused, and its new records lose their logs and large results"
        }
        (false, false) => "its new records lose their logs and large results",
    };
    let mut message = format!(
        "the {subject} of the namespace {namespace} take {} MB of the low disk of {node_name}, where their share is {} MB, \
         so {effect}",
        bytes >> 20,
        share_bytes >> 20
    );
    if !functions.is_empty() {
        let largest: Vec<String> =
            functions.iter().map(|(name, bytes)| format!("{name} ({} MB)", bytes >> 20)).collect();
        message += &format!("; the largest are those of {}", largest.join(", "));
    }
    let function = functions.first().map_or("FUNCTION", |(name, _)| name);
    let fix = match is_mostly_queued {
        true => format!(
            "free some space, or let its calls end; its users can run `whisp activation cancel --all {function}`, and \
             `whisp dlq purge` for dead letters"
        ),
        false => format!(
            "free some space, or delete records with `whisp user delete-records {namespace} {function} --older-than 1h`; \
             `0s` deletes all"
        ),
    };
    Problem::new(RECORDS_OVER_SHARE, Severity::Warning, message, fix)
}
