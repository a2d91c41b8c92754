//! `whisp cluster verify`.

use std::{collections::BTreeMap, time::Duration};

use protocol::peer::checksum::Checksum;
use whisp_admin_api::{CODE_GROUP, CompareReplicas, Compared, Replica, Verdict};
use whisp_base::units::HumanDuration;

use crate::{CliError, Target, client, print};

/// Added to the client's timeout, because the node also has to look up members and leaders.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub struct Verify {
    /// Time to wait for checksums; increase it for nodes with a lot of data
    #[arg(long, value_name = "TIME", default_value = "5m")]
    timeout: HumanDuration,
    #[command(flatten)]
    target: Target,
}

impl Verify {
    pub fn run(self) -> Result<(), CliError> {
        let Self { timeout: HumanDuration(within), target } = self;
        let request = CompareReplicas { timeout_ms: u64::try_from(within.as_millis()).unwrap_or(u64::MAX) };
        let timeout = within.saturating_add(TIMEOUT_MARGIN);
        let groups: Vec<Compared> = client::post_within(&target, "/cluster/verify", &request, timeout)?;
        print(&target, &table(&groups), &groups)?;
        verdict(&groups)
    }
}

/// Combines the groups' verdicts into the command's result.
fn verdict(groups: &[Compared]) -> Result<(), CliError> {
    if let [raft_groups @ .., last] = groups
        && last.group == CODE_GROUP
    {
        verdict(raft_groups)?;
        let reason = match last.verdict {
            Verdict::Different => "code is missing or damaged; `whisp status` on those nodes names the actions",
            _ => "the code could not be verified on all nodes",
        };
        return Err(CliError::Refused(reason.to_owned()));
    }
    let count = |verdict: Verdict| groups.iter().filter(|group| group.verdict == verdict).count();
    let (different, unknown, all) = (count(Verdict::Different), count(Verdict::Unknown), groups.len());
    match (different, unknown) {
        (0, 0) => Ok(()),
        (0, _) => Err(CliError::Refused(format!("{unknown} of {all} groups could not be compared on all nodes"))),
        _ => Err(CliError::Refused(format!("the replicas of {different} of {all} groups differ"))),
    }
}

/// Renders, for each group, one row per distinct checksum and one per error.
fn table(groups: &[Compared]) -> String {
    let mut rows = Vec::new();
    for group in groups {
        let verdict = match group.verdict {
            Verdict::Equal => "equal",
            Verdict::Different => "DIFFERENT",
            Verdict::Unknown => "unknown",
        };
        let mut sums: BTreeMap<Checksum, Vec<&str>> = BTreeMap::new();
        for Replica { name, sum, .. } in &group.replicas {
            if let Some(sum) = sum {
                sums.entry(*sum).or_default().push(name);
            }
        }
        let mut sums: Vec<_> = sums.into_iter().collect();
        // The most common checksum comes first: it is most likely the correct one.
        sums.sort_by_key(|(_, nodes)| std::cmp::Reverse(nodes.len()));
        let sums = sums.iter().map(|(Checksum { crc32, entries, bytes }, nodes)| {
            format!("{}: {entries} entries, {bytes} bytes, checksum {crc32:08x}", nodes.join(", "))
        });
        let errors = group.replicas.iter().filter_map(|replica| Some((&replica.name, replica.error.as_ref()?)));
        let errors = errors.map(|(name, error)| format!("{name}: {error}"));
        let (mut name, mut verdict) = (group.group.as_str(), verdict);
        for line in group.error.iter().cloned().chain(sums).chain(errors) {
            rows.push([name.to_owned(), verdict.to_owned(), line]);
            (name, verdict) = ("", "");
        }
    }
    crate::table::render(rows, &[])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(node: u64, crc32: u32) -> Replica {
        let sum = Some(Checksum { crc32, entries: 5, bytes: 70 });
        Replica { node, name: format!("n{node}"), sum, error: None }
    }

    fn group(name: &str, verdict: Verdict, replicas: Vec<Replica>) -> Compared {
        Compared { group: name.to_owned(), verdict, index: Some(7), replicas, error: None }
    }

    #[test]
    fn a_person_sees_who_differs_and_who_did_not_answer() {
        let silent = Replica { sum: None, error: Some("no answer".to_owned()), ..replica(3, 0) };
        let no_leader =
            Compared { index: None, error: Some("no leader".to_owned()), ..group("shard 2", Verdict::Unknown, vec![]) };
        let groups = [
            group("meta", Verdict::Equal, vec![replica(1, 10), replica(2, 10), replica(3, 10)]),
            group("shard 0", Verdict::Different, vec![replica(1, 9), replica(2, 10), replica(3, 10)]),
            group("shard 1", Verdict::Unknown, vec![replica(1, 10), replica(2, 10), silent]),
            no_leader,
        ];
        let expected = "\
meta     equal      n1, n2, n3: 5 entries, 70 bytes, checksum 0000000a
shard 0  DIFFERENT  n2, n3: 5 entries, 70 bytes, checksum 0000000a
                    n1: 5 entries, 70 bytes, checksum 00000009
shard 1  unknown    n1, n2: 5 entries, 70 bytes, checksum 0000000a
                    n3: no answer
shard 2  unknown    no leader
";
        assert_eq!(table(&groups), expected);
        let told = |groups: &[Compared]| verdict(groups).map_err(|error| (error.exit_code(), error.to_string()));
        assert_eq!(told(&groups[..1]), Ok(()));
        assert_eq!(told(&groups), Err((1, "the replicas of 1 of 4 groups differ".to_owned())));
        assert_eq!(told(&groups[2..]), Err((1, "2 of 2 groups could not be compared on all nodes".to_owned())));
    }
}
