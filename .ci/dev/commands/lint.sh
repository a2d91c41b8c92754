# ./dev lint

source .ci/dev/lint.sh
source .ci/dev/phases.sh

main() {
  (($# == 0)) || fail "lint takes no arguments, but got '$*'"
  require_toolchain git npm python3-venv
  use_rocksdb
  use_shared_target
  lint_phases
  report_and_exit
}
