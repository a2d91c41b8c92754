# ./dev audit: not a part of lint, because its result changes without any change to the sources.

main() {
  (($# == 0)) || fail "audit accepts no arguments, not '$*'"
  check_rust
  stop_if_host_problems
  use_tool cargo-deny
  cargo-deny --locked --all-features check advisories
}
