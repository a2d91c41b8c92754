# ./dev docs

source .ci/dev/manual.sh

main() {
  (($# == 0)) || fail "docs accepts no arguments, not '$*'"
  build_manual "$root/target/manual"
  say "open $root/target/manual/index.html in a browser"
}
