# ./dev cluster [N]: API ports from 3233, dashboards from 3280, cluster ports from 7233, data and logs in whisp-cluster.

source .ci/dev/binary.sh
source .ci/dev/nodes.sh
source .ci/dev/sandbox.sh

api_address() { echo "127.0.0.1:$((3232 + $1))"; }
cluster_address() { echo "127.0.0.1:$((7232 + $1))"; }

# Each node would otherwise claim three quarters of the machine for its own containers.
memory_per_node() { # NODES
  awk -v nodes="$1" '/^MemTotal:/ { mb = int($2 / 1024 * 3 / 4 / nodes); print (mb < 512 ? 512 : mb) "MB" }' /proc/meminfo
}

# The build reports these problems together with its own.
check_host() { # NODES
  local n address
  for n in $(seq "$1"); do
    for address in "$(api_address "$n")" "$(dashboard_address "$(api_address "$n")")" "$(cluster_address "$n")"; do
      check_free_address "$address" "stop that server first"
    done
  done
  check_writable whisp-cluster
  if needs_sandbox "${WHISP_BACKEND:-process}" "${WHISP_CONFIG:-}"; then check_sandbox "$root/$whisp"; fi
}

main() {
  local size=${*:-3} seeds='' n
  [[ $size =~ ^[1-9]$ ]] || fail "a local cluster has 1 to 9 nodes, not '$size'"

  check_host "$size"
  build_development_binary
  for n in $(seq "$size"); do
    require_free_address "$(api_address "$n")" "stop that server first" # The build may have taken minutes.
    seeds+=${seeds:+,}$(cluster_address "$n")
  done
  for n in $(seq "$size"); do
    # All nodes share one copy of the stock libraries.
    mkdir -p whisp-cluster/runtimes "whisp-cluster/n$n"
    [[ -e whisp-cluster/n$n/runtimes ]] || ln -s ../runtimes "whisp-cluster/n$n/runtimes"
    start_node --node-name "n$n" --data-dir "whisp-cluster/n$n" --api-addr "$(api_address "$n")" \
      --dashboard-addr "$(dashboard_address "$(api_address "$n")")" \
      --cluster-addr "$(cluster_address "$n")" --join "$seeds" --bootstrap-expect "$size" \
      --memory "${WHISP_MEMORY:-$(memory_per_node "$size")}" \
      --token whisp-cluster-on-one-machine >"whisp-cluster/n$n.log" 2>&1
  done
  for n in $(seq "$size"); do
    if ! await_ready "${node_pids[n - 1]}" "$(api_address "$n")"; then
      tail -n 5 "whisp-cluster/n$n.log" >&2
      fail "node n$n did not become ready"
    fi
  done
  say "$size nodes are ready; their logs are in whisp-cluster"

  create_sample_action "$(api_address 1)"
  for n in $(seq "$size"); do invoke_sample_action "$(api_address "$n")" "caller of n$n"; done
  install_libraries --data-dir whisp-cluster/n1
  cat >&2 <<HELP

  $whisp node list --data-dir whisp-cluster/n1
  kill -9 ${node_pids[-1]}      # crashes n$size; the other nodes keep running

  Dashboard: http://$(dashboard_address "$(api_address 1)")/dashboard/

  $build_note

  Ctrl-C stops all nodes.

HELP
  await_exit || true # Killing a node, as suggested above, is not an error.
}
