# The binary of the previous release, which the upgrade tests run next to the current one.

previous_commit=be67cc81dac6fcd899ae07e1730767510e68154f
previous_binary=$cache/previous/${previous_commit:0:12}/whisp

# Needs ROCKSDB_LIB_DIR. Much faster once the tests are built in CARGO_TARGET_DIR.
build_previous_release() {
  install_once "${previous_binary%/*}" whisp previous-release "$previous_commit"
}
