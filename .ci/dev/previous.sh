# The binary of the previous release, which the upgrade tests run next to the current one.

previous_commit=30ca7ded049b1ae55d834914b5d4f7901095357c
previous_binary=$cache/previous/${previous_commit:0:12}/whisp

# Needs ROCKSDB_LIB_DIR. Much faster once the tests are built in CARGO_TARGET_DIR.
build_previous_release() {
  install_once "${previous_binary%/*}" whisp previous-release "$previous_commit"
}
