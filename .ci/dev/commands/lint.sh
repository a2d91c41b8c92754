# ./dev lint [--platforms]

source .ci/dev/lint.sh
source .ci/dev/phases.sh
source .ci/dev/platforms.sh

main() {
  [[ $* =~ ^(--platforms)?$ ]] || fail "lint accepts only --platforms, not '$*'"
  require_toolchain git npm python3-venv
  use_rocksdb
  use_shared_target
  if [[ -n $* ]]; then platform_phases; else lint_phases; fi
  report_and_exit
}
