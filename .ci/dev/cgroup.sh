# On cgroup v2, a node warns unless its control group is delegated (docs/operate/hosts.md).
# Tests expect no warnings.

# As root, moves the shell into a group in which all nodes of the tests can share its delegated parent. Under systemd, it
# first executes COMMAND, which must call this function again, in a new scope. Without systemd, it acts only in a
# container that has a writable hierarchy of its own.
use_delegated_cgroup() { # COMMAND...
  [[ $EUID == 0 && -f /sys/fs/cgroup/cgroup.controllers ]] || return 0
  local scope=dev-test-$$.scope group
  if [[ -d /run/systemd/system ]]; then
    group=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)
    [[ $group == */"$scope" ]] || exec systemd-run --quiet --scope --unit="$scope" -p Delegate=yes -p TasksMax=infinity "$@"
  elif [[ -w /sys/fs/cgroup/cgroup.type ]]; then # The host's root group lacks this file.
    enable_container_controllers
    group=/sys/fs/cgroup/dev-test
  else
    return 0
  fi
  mkdir -p "$group/whisp_node"
  echo $$ >"$group/whisp_node/cgroup.procs"
}

# A container's root group can pass controllers on only once it has no processes. A nested Docker engine needs that too.
enable_container_controllers() {
  local top=/sys/fs/cgroup pids pid controllers
  mkdir -p "$top/init"
  mapfile -t pids <"$top/cgroup.procs"
  for pid in "${pids[@]}"; do
    echo "$pid" >"$top/init/cgroup.procs" || [[ ! -d /proc/$pid ]]
  done
  read -ra controllers <"$top/cgroup.controllers"
  echo "${controllers[@]/#/+}" >"$top/cgroup.subtree_control"
}
