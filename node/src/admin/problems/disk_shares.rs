//! The namespaces whose records exceed their share of a low disk.

use whisp_admin_api::{Problem, Severity};
use whisp_invoke::activations::disk_shares::Excess;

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
        let problem = describe(excess, &name, shares.refuses_work(&excess.namespace));
        problems.push(Problem { is_relayed: *node != diagnosis.groups.node(), ..problem });
    }
    if let Some(last) = problems.last_mut().filter(|_| excesses.len() > MAX_LISTED) {
        last.message += &format!("; {} smaller namespaces exceed their share too", excesses.len() - MAX_LISTED);
    }
    Ok(problems)
}

fn describe(excess: &Excess, node_name: &str, refuses_work: bool) -> Problem {
    let Excess { namespace, bytes, share_bytes, functions, .. } = excess;
    let effect = match refuses_work {
        true => "its non-blocking invocations are refused, and its blocking ones get no record",
        false => "its new records lose their logs and large results",
    };
    let mut message = format!(
        "the records of the namespace {namespace} take {} MB of the low disk of {node_name}, where their share is {} MB, \
         so {effect}",
        bytes >> 20,
        share_bytes >> 20
    );
    if !functions.is_empty() {
        let largest: Vec<String> =
            functions.iter().map(|(name, bytes)| format!("{name} ({} MB)", bytes >> 20)).collect();
        message += &format!("; the largest are those of {}", largest.join(", "));
    }
    let function = functions.first().map_or("--all", |(name, _)| name);
    let fix = format!(
        "free some space, or delete records with `whisp user delete-records {namespace} {function} --older-than 1h`"
    );
    Problem::new(RECORDS_OVER_SHARE, Severity::Warning, message, fix)
}
