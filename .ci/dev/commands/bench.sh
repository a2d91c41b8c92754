# ./dev bench [ARGS...]

source .ci/dev/binary.sh
source .ci/dev/servers.sh

main() {
  build_binary release
  use_etcd
  install_kafka
  use_nginx
  lock_shared_target
  say "benchmarks"
  (($# > 0)) || cargo bench --locked -p benches --bench peers 9>&-
  cargo run --release --locked -p benches --bin load -- "$@" 9>&-
}
