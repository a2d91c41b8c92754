# The binary of the previous release, which the upgrade tests run next to the current one.

previous_commit=c14c94c8d6b946e9fa2e59f9cd697eb9a89c531e
previous_binary=$cache/previous/${previous_commit:0:12}/whisp

# Needs ROCKSDB_LIB_DIR. Much faster once the tests are built in CARGO_TARGET_DIR.
build_previous_release() {
  install_once "${previous_binary%/*}" whisp previous-release "$previous_commit"
}
