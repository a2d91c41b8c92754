# ./dev bench [ARGS...]

source .ci/dev/bench-peers.sh
source .ci/dev/binary.sh
source .ci/dev/servers.sh

main() {
  local extra_arguments=() isolation=()
  require_toolchain
  if [[ ${1:-} == publish && ! " $* " =~ \ (-h|--help)\  ]]; then
    publish "${@:2}"
    return
  elif [[ ${1:-} =~ ^(plot|page)$ || " $* " =~ \ (-h|--help)\  ]]; then
    : # These need neither a node nor peers.
  elif [[ ${1:-} == capacity ]]; then
    simulate_placement
    extra_arguments=(--simulation "$cache/placement.json")
  else
    if names_binary "$@"; then
      use_rocksdb
    elif [[ " $* " == *" soak "* ]]; then
      build_binary soak --features mistakes
      extra_arguments=(--whisp "$root/target/soak/whisp")
    else
      build_binary release
    fi
    prepare_peers "$@"
    if [[ " $* " == *" map "* ]]; then isolation=(unshare --net sh -c 'ip link set lo up && exec "$@"' sh); fi
  fi
  lock_shared_target
  if [[ " $* " == *" --all "* ]]; then run_cargo bench --locked -p benches --bench peers 9>&-; fi
  run_cargo build --release --locked -p benches --bin load 9>&-
  local program
  program=$(realpath "${CARGO_TARGET_DIR:-target}/release/load")
  cd "$caller_directory" || exit # Paths in ARGS are relative to it.
  "${isolation[@]}" "$program" "$@" "${extra_arguments[@]}" 9>&-
}

# Measures what benches/src/page/figures.rs names, and rewrites the performance page.
publish() {
  (($# == 0)) || fail "bench publish measures the release build, and takes no arguments"
  ((EUID == 0)) || fail "bench publish needs root to create network namespaces"
  local reports=$root/target/published
  mkdir -p "$reports"
  ./dev bench warm durable cold image wake density app-density memory scaling cluster idle deploy forks full-node \
    --json "$reports/bench.json"
  # With `map`, the benchmarks run in a network namespace. It has no firewall rules, which would slow down nginx.
  ./dev bench ingress map --json "$reports/isolated.json"
  ./dev chaos --nodes 3 --kills 20 --seconds 0 --slow-kills 0 --without-single-node --without-quorum-loss \
    --figures "$reports/chaos.json"
  ./dev bench page "$root/docs/reference/performance.md" "$reports"/{bench,isolated,chaos}.json
}

prepare_peers() { # ARGS...
  use_etcd
  use_current_etcd
  use_nginx
  use_workerd
  try_packages docker-registry docker.io
  if ((EUID == 0)) && has_package docker.io; then start_docker; fi
  if [[ " $* " =~ \ (durable|ordering|--all)\  ]]; then use_restate; fi
  if [[ " $* " =~ \ (kafka|--all)\  ]]; then
    try_packages default-jre-headless kcat maven
    if has_packages default-jre-headless kcat maven; then install_kafka; fi
  fi
  if [[ " $* " =~ \ (ingress|--all)\  ]]; then
    use_caddy
    require_packages wrk nghttp2-client
  fi
  if [[ " $* " == *" map "* ]]; then use_dask; fi
  if [[ " $* " == *" --profile "* ]]; then require_packages linux-perf; fi
}

# The subshell keeps the tests' target directory and its lock from the caller.
simulate_placement() (
  use_rocksdb
  use_shared_target
  say "simulating placement on 10 and 100 nodes"
  run_cargo build --workspace --locked --example placement 9>&-
  "$CARGO_TARGET_DIR/debug/examples/placement" >"$cache/placement.json"
)
