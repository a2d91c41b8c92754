# ./dev chaos [ARGS...]: random faults against the release binary or --whisp, then, without arguments, the fixed scenarios.

source .ci/dev/binary.sh
source .ci/dev/nextest.sh
source .ci/dev/phases.sh

scenarios='package(=cluster-tests) & test(/^(chaos|cluster::leases|disk)::/)'

main() {
  [[ $EUID == 0 || " $* " =~ \ (-h|--help)\  ]] || fail "chaos needs root to create network namespaces"
  local binary=()
  if names_binary "$@"; then
    prepare_build
  else
    build_binary release
    binary=(--whisp "$root/target/release/whisp")
  fi
  require_packages libfaketime
  use_etcd
  use_tool cargo-nextest
  use_shared_target
  say "building the chaos driver"
  run_cargo build "${like_tests[@]}" --bin chaos 9>&-
  phase "random faults" env -C "$caller_directory" "$(realpath "$CARGO_TARGET_DIR/debug/chaos")" "${binary[@]}" "$@"
  if (($# == 0)); then phase scenarios run_nextest full --workspace --test it --no-fail-fast -E "$scenarios"; fi
  report_and_exit
}
