# On cgroup v2, a node warns unless its control group is delegated (docs/operate/hosts.md).
# Tests expect no warnings.

# As root under systemd, executes COMMAND, which must call this function again, in a delegated scope. There it moves the
# shell into the child group in which all nodes of the tests can share that scope. Does nothing on other hosts.
use_delegated_cgroup() { # COMMAND...
  [[ $EUID == 0 && -f /sys/fs/cgroup/cgroup.controllers && -d /run/systemd/system ]] || return 0
  local scope=dev-test-$$.scope group
  group=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)
  [[ $group == */"$scope" ]] || exec systemd-run --quiet --scope --unit="$scope" -p Delegate=yes -p TasksMax=infinity "$@"
  mkdir "$group/whisp_node"
  echo $$ >"$group/whisp_node/cgroup.procs"
}
