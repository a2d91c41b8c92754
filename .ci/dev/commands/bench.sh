# ./dev bench [ARGS...]

source .ci/dev/binary.sh

main() {
  build_binary release
  use_etcd
  lock_shared_target
  say "benchmarks"
  (($# > 0)) || cargo bench --locked -p benches --bench peers 9>&-
  cargo run --release --locked -p benches --bin load -- "$@" 9>&-
}
