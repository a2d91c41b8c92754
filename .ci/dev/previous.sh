# The binary of the previous release, which the upgrade tests run next to the current one.

previous_commit=b5ad9464f2bd607ccd330f475f4d17ced2b2bb08
previous_binary=$cache/previous/${previous_commit:0:12}/whisp

# Needs ROCKSDB_LIB_DIR. Much faster once the tests are built in CARGO_TARGET_DIR.
build_previous_release() {
  install_once "${previous_binary%/*}" whisp previous-release "$previous_commit"
}
