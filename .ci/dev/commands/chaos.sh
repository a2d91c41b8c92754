# ./dev chaos [ARGS...]: random faults against the release binary, then, without arguments, the fixed scenarios.

source .ci/dev/binary.sh
source .ci/dev/nextest.sh
source .ci/dev/phases.sh

scenarios='package(=cluster-tests) & test(/^(chaos|leases|disk|power)::/)'

main() {
  [[ $EUID == 0 || " $* " =~ \ (-h|--help)\  ]] || fail "chaos needs root to create network namespaces"
  build_binary release
  use_etcd
  use_tool cargo-nextest
  use_shared_target
  say "building the chaos driver"
  cargo build "${like_tests[@]}" --bin chaos 9>&-
  phase "random faults" "$CARGO_TARGET_DIR/debug/chaos" --whisp "$root/target/release/whisp" "$@"
  if (($# == 0)); then phase scenarios run_nextest full --workspace --test it --no-fail-fast -E "$scenarios"; fi
  report_and_exit
}
