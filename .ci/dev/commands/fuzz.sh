# ./dev fuzz [SECONDS]

source .ci/dev/fuzz.sh
source .ci/dev/phases.sh

main() {
  local seconds=${*:-$default_fuzz_seconds}
  [[ $seconds =~ ^[0-9]{1,9}$ ]] || fail "fuzz takes a number of seconds (0: until Ctrl-C), not '$seconds'"
  prepare_build
  use_shared_target
  fuzz_phases "$seconds"
  report_and_exit
}
