# ./dev env: the settings for an editor or for Cargo itself, which then builds in the clone's own target directory.

source .ci/dev/interpreters.sh
source .ci/dev/servers.sh

main() {
  (($# == 0)) || fail "env takes no arguments, but got '$*'"
  prepare_build
  use_tool cargo-nextest
  printf 'export %s=%q\n' ROCKSDB_LIB_DIR "$ROCKSDB_LIB_DIR" ROCKSDB_STATIC 1 \
    PATH "$PATH" WHISP_PREVIOUS_BIN "$previous_binary" \
    WHISP_TEST_INTERPRETERS "$pinned_interpreters" WHISP_TEST_SERVERS "$test_servers"
}
