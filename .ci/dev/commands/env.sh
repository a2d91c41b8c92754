# ./dev env: the settings of ./dev test, so that running cargo directly rebuilds nothing.

source .ci/dev/interpreters.sh
source .ci/dev/servers.sh

main() {
  (($# == 0)) || fail "env takes no arguments, but got '$*'"
  require_toolchain
  use_rocksdb
  use_tool cargo-nextest
  # Wait for a running ./dev only if another clone's artifacts have to be invalidated.
  target_belongs_to_clone || use_shared_target
  printf 'export %s=%q\n' ROCKSDB_LIB_DIR "$ROCKSDB_LIB_DIR" ROCKSDB_STATIC 1 \
    CARGO_TARGET_DIR "${CARGO_TARGET_DIR:-$shared_target}" PATH "$PATH" WHISP_PREVIOUS_BIN "$previous_binary" \
    WHISP_TEST_INTERPRETERS "$pinned_interpreters" WHISP_TEST_SERVERS "$test_servers"
}
