//! A purge beside nodes of the previous release.

use super::*;
use crate::purge::containers::{call, marked, options, share};

#[test]
fn a_purge_ends_the_containers_of_the_previous_release() {
    let Some(previous) = previous() else { return };
    let mut cluster = Cluster::start_like(previous, 3, options(RELAXED));
    restart_as(&mut cluster.nodes[0], &current());
    cluster.settle();
    let [upgraded, old] = [0, 2].map(|index| &cluster.nodes[index]);
    share(&upgraded.api());
    call(&Api::new(old.address(), &upgraded.create_user("team-a")), "tester", "remember", "old");
    assert_eq!(marked(old).len(), 1);

    upgraded.command(&["user", "delete", "team-a"]);
    upgraded.command(&["user", "purge", "team-a", "--yes"]);
    assert_eq!(marked(old), []);
    let successor = Api::new(old.address(), &upgraded.create_user("team-a"));
    assert_eq!(call(&successor, "tester", "remember", "new"), Value::Null);
    assert_equal_replicas(upgraded);
}
