//! How far a rolling upgrade has come, and what the operator should do next.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use protocol::{NodeId, level::FeatureLevel};
use whisp_admin_api::{MemberVersion, NextStep, UpgradeProgress};

use crate::admin::{Nodes, NodesError};

/// Short, so that `whisp status` stays quick when a member has just stopped responding.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(250);

/// Asks all live members concurrently.
pub(crate) async fn collect(nodes: &Nodes) -> Result<UpgradeProgress, NodesError> {
    // Read first, so that a concurrent finalize cannot make the members' answers look older than the level.
    let level = nodes.groups.feature_level();
    let members = nodes.list()?.into_iter().map(|node| async move {
        let version = Some(node.version).filter(|version| !version.is_empty());
        let (id, name) = (node.id, node.name);
        let silent = MemberVersion { id, name, version, highest_level: None, data_version: None, shards: vec![] };
        if silent.version.is_none() {
            return silent;
        }
        match nodes.groups.capabilities(NodeId(id), MEMBER_TIMEOUT).await {
            Ok(answer) => MemberVersion {
                version: Some(answer.version),
                highest_level: Some(answer.highest),
                data_version: Some(answer.data_version),
                shards: answer.shards,
                ..silent
            },
            Err(_) => silent,
        }
    });
    let members = join_all(members).await;
    let (next_step, advice) = advise(level, &members);
    Ok(UpgradeProgress { level, members, next_step, advice })
}

fn advise(level: FeatureLevel, members: &[MemberVersion]) -> (NextStep, String) {
    const FINALIZE: &str = "run `whisp cluster finalize`";
    let target = members.iter().filter_map(|member| member.highest_level).max().unwrap_or(level);
    // One raised replica proves that the shard's level is committed.
    let mut shards = BTreeMap::new();
    for (shard, replica) in members.iter().flat_map(|member| &member.shards) {
        let highest = shards.entry(shard.0).or_insert(*replica);
        *highest = (*highest).max(*replica);
    }
    let is_interrupted =
        members.iter().any(|member| member.data_version > Some(level)) || shards.values().any(|shard| *shard < level);

    let mut steps = Vec::new();
    for member in members.iter().filter(|_| target > level) {
        match member.highest_level {
            None => steps.push(format!("start or remove {}", member.name)),
            Some(highest) if highest < target => steps.push(format!("upgrade {}", member.name)),
            Some(_) => {}
        }
    }
    let first = if steps.is_empty() { String::new() } else { steps.join(", ") + ", then " };
    if is_interrupted {
        (NextStep::ResumeFinalize, format!("finalize was interrupted: {first}{FINALIZE} again"))
    } else if !steps.is_empty() {
        (NextStep::UpgradeNodes, format!("{first}{FINALIZE}"))
    } else if target > level {
        (NextStep::Finalize, format!("{FINALIZE} to enable level {target}; until then you can roll back"))
    } else {
        (NextStep::None, "none: there is no upgrade to finalize".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use protocol::ShardId;

    use super::*;

    /// `answer`: the highest level, the data version and the level of shard 0.
    fn member(name: &str, answer: Option<[u32; 3]>) -> MemberVersion {
        let answer = answer.map(|levels| levels.map(FeatureLevel));
        MemberVersion {
            id: 1,
            name: name.to_owned(),
            version: None,
            highest_level: answer.map(|[highest, ..]| highest),
            data_version: answer.map(|[_, data_version, _]| data_version),
            shards: answer.iter().map(|[.., shard]| (ShardId(0), *shard)).collect(),
        }
    }

    #[test]
    fn every_stage_of_an_upgrade_has_its_next_step() {
        let (down, old, new) = (None, Some([1, 1, 1]), Some([2, 1, 1]));
        let (prepared, raised, newer) = (Some([2, 2, 1]), Some([2, 2, 2]), Some([3, 2, 2]));
        let skipping = Some([3, 1, 1]);
        let stages = [
            (1, [new, old, down], NextStep::UpgradeNodes, "upgrade b, start or remove c, then run `whisp cluster"),
            (1, [new, new, new], NextStep::Finalize, "run `whisp cluster finalize` to enable level 2"),
            (1, [new, prepared, new], NextStep::ResumeFinalize, "finalize was interrupted: run `whisp"),
            (1, [new, prepared, down], NextStep::ResumeFinalize, "finalize was interrupted: start or remove c, then"),
            (2, [prepared, prepared, down], NextStep::ResumeFinalize, "finalize was interrupted: run `whisp"),
            (2, [prepared, raised, down], NextStep::None, "none"),
            (2, [raised, newer, newer], NextStep::UpgradeNodes, "upgrade a, then run"),
            (2, [newer, newer, newer], NextStep::Finalize, "run `whisp cluster finalize` to enable level 3"),
            (2, [newer, Some([3, 3, 2]), newer], NextStep::ResumeFinalize, "finalize was interrupted: run `whisp"),
            (1, [old, new, skipping], NextStep::UpgradeNodes, "upgrade a, upgrade b, then run"),
            (1, [skipping, skipping, skipping], NextStep::Finalize, "run `whisp cluster finalize` to enable level 3"),
        ];
        for (level, [a, b, c], expected, text) in stages {
            let (step, advice) = advise(FeatureLevel(level), &[member("a", a), member("b", b), member("c", c)]);
            assert_eq!(step, expected, "{advice}");
            assert!(advice.starts_with(text), "{advice}");
        }
    }
}
