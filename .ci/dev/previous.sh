# The binary of the previous release, which the upgrade tests run next to the current one.

previous_commit=5432f6799bc9f9af9615d2d6f90ee128d9231e80
previous_binary=$cache/previous/${previous_commit:0:12}/whisp

# Needs ROCKSDB_LIB_DIR. Much faster once the tests are built in CARGO_TARGET_DIR.
build_previous_release() {
  install_once "${previous_binary%/*}" whisp previous-release "$previous_commit"
}
