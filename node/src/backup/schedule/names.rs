//! The names of scheduled backups, `whisp-CLUSTER_ID-20260102T030405Z.backup.age`, and their retention.

use jiff::civil::DateTime;

const TIME: &str = "%Y%m%dT%H%M%SZ";
const SUFFIX: &str = ".backup.age";

/// The names of one cluster's backups, which sort by time.
pub struct Names {
    prefix: String,
}

impl Names {
    pub fn of(cluster_id: &str) -> Self {
        Self { prefix: format!("whisp-{cluster_id}-") }
    }

    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    pub fn at(&self, began_ms: u64) -> String {
        format!("{}{}{SUFFIX}", self.prefix, super::time(began_ms).strftime(TIME))
    }

    pub fn contains(&self, name: &str) -> bool {
        let time = name.strip_prefix(&self.prefix).and_then(|rest| rest.strip_suffix(SUFFIX));
        time.is_some_and(|time| DateTime::strptime(TIME, time).is_ok())
    }

    /// Those of `names` to delete so that `keep` remain, now that `newest` is complete. Later names are neither deleted
    /// nor counted, so that a wrong clock or a second writer cannot displace a good backup.
    pub fn expired(&self, mut names: Vec<String>, newest: &str, keep: usize) -> Vec<String> {
        names.retain(|name| self.contains(name) && name.as_str() < newest);
        names.sort();
        names.truncate((names.len() + 1).saturating_sub(keep));
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_clusters_oldest_backups_expire() {
        let names = Names::of("a");
        let [first, second, third, newest, future] = [1, 2, 3, 4, 5].map(|second| names.at(second * 1000));
        assert_eq!(first, "whisp-a-19700101T000001Z.backup.age");
        let others = [Names::of("0").at(0), format!("{first}.part"), "whisp-a-0-before-upgrade.backup.age".to_owned()];
        let all = [&others[..], &[third.clone(), future, first.clone(), newest.clone(), second.clone()]].concat();
        assert_eq!(names.expired(all.clone(), &newest, 1), [&*first, &*second, &*third]);
        assert_eq!(names.expired(all.clone(), &newest, 3), [first]);
        assert_eq!(names.expired(all, &newest, 4), [""; 0]);
    }
}
