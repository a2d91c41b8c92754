# ./dev lint [--platforms]

source .ci/dev/lint.sh
source .ci/dev/phases.sh
source .ci/dev/platforms.sh

main() {
  [[ $* =~ ^(--platforms)?$ ]] || fail "lint accepts only --platforms, not '$*'"
  if [[ -n $* ]]; then lint_platforms; else lint_sources; fi
  report_and_exit
}

lint_sources() {
  start_build_setup git npm python3-venv
  require_rust_component rustfmt fmt
  require_rust_component clippy clippy
  start_small_linters
  finish_build_setup
  use_shared_target
  phase clippy lint_rust
  await_small_linters
}

lint_platforms() {
  prepare_build
  use_shared_target
  platform_phases
}
