# ./dev cargo ARGS...

main() {
  # Cargo runs in a copy of the sources, so a command that edits them would have no effect on the clone.
  [[ ${1:-} =~ ^(build|check|clippy|doc)$ && " $* " != *" --fix "* ]] ||
    fail "cargo accepts build, check, clippy without --fix, and doc; use ./dev test for tests, and Cargo itself for the rest"
  prepare_build
  use_shared_target
  run_cargo "$1" --locked "${@:2}" 9>&-
}
