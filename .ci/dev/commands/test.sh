# ./dev test [--full] [FILTER...] [NEXTEST_OPTION...]

source .ci/dev/binary.sh
source .ci/dev/cgroup.sh
source .ci/dev/fuzz.sh
source .ci/dev/nextest.sh
source .ci/dev/phases.sh
source .ci/dev/prerequisites.sh
source .ci/dev/sandbox.sh

# The test binaries that start functions.
sandbox_tests='package(cluster-tests) | binary_id(whisp::backends) | binary_id(whisp::it)'

main() {
  local profile=default selection=all scope=(--workspace) arguments=() run_options=()
  parse_arguments "$@"
  use_delegated_cgroup "$root/dev" test "$@"
  if [[ $selection == all ]]; then run_all_tests; else run_filtered_tests; fi
  report_and_exit
}

run_all_tests() {
  check_sandbox "${CARGO_TARGET_DIR:-$shared_target}/debug/whisp" add_note
  if [[ -z $sandbox_lacks ]]; then
    select_prerequisites is_needed_by_profile "$profile"
  else
    run_options+=(--filterset "not ($sandbox_tests)")
    known_skips+=("$sandbox_tests: functions lack $sandbox_lacks here; the top of this output has the remedy")
  fi
  check_prerequisites
  prepare_tests
  start_job servers install_prerequisites
  phase "test build" run_cargo test --workspace --locked --no-run
  stop_if_failed
  run_tests "$profile"
  if [[ $profile == full ]]; then fuzz_phases "$default_fuzz_seconds"; fi
}

# Only the compiled tests know which of them a filter selects.
run_filtered_tests() {
  prepare_tests
  phase "test build" list_tests "$temporary_directory/tests"
  stop_if_failed
  select_prerequisites is_needed_by_tests "$temporary_directory/tests"
  check_prerequisites
  stop_if_host_problems
  start_job servers install_prerequisites
  # cluster-tests starts the binary but does not depend on its package.
  if ((${#scope[@]} == 0)) && grep -q '^cluster-tests' "$temporary_directory/tests"; then
    phase "whisp build" run_cargo build "${like_tests[@]}" --bin whisp --example whisp-client-only
    stop_if_failed
  fi
  run_tests full
}

list_tests() { # OUTPUT_FILE
  run_cargo nextest list --locked --profile full --message-format oneline "${scope[@]}" "${arguments[@]}" |
    sed 's/\x1b\[[0-9;]*m//g' >"$1" # CARGO_TERM_COLOR=always colours the list too.
}

# A failed installation fails the run, but the tests still run: those that needed it report a skip.
run_tests() { # PROFILE
  build_prerequisites servers
  await_phase servers
  # Flush the linker's output now. Writeback during the tests would stall the nodes' fsync calls for seconds.
  sync
  phase tests run_nextest "$1" "${scope[@]}" "${run_options[@]}" "${arguments[@]}"
  report_missing_prerequisites
}

# Sets main's local variables. $run_options gets the options that `cargo nextest list` lacks.
parse_arguments() {
  while (($# > 0)); do
    case ${1%%=*} in
      --full)
        [[ $1 == --full ]] || fail "--full takes no value"
        profile=full
        ;;
      '') fail "a test filter must not be empty" ;;
      --retries) fail "--retries is not supported: a test that fails once has failed" ;;
      --no-tests) fail "--no-tests is not supported: a filter that matches no test is an error" ;;
      -P* | --profile) fail "$1 is not supported: use --full to include the slow tests" ;;
      -j | --jobs | --test-threads | --color | --max-fail | --max-progress-running | --*status-level | --*-output | \
        --show-progress | --stress-* | --message-format* | --flaky-result | --debugger | --tracer | -R | --rerun)
        run_options+=("$1")
        if [[ $1 != *=* ]]; then
          (($# > 1)) || fail "$1 needs a value"
          run_options+=("$2")
          shift
        fi
        ;;
      -j* | --*fail-fast | --ff | --nff | --no-capture | --nocapture | --no-run | --no-input-handler | --no-output-indent | \
        --hide-progress-bar)
        run_options+=("$1")
        ;;
      --build-jobs) # Its value is not a filter.
        arguments+=("$1")
        if [[ $1 != *=* ]]; then
          (($# > 1)) || fail "$1 needs a value"
          arguments+=("$2")
          shift
        fi
        ;;
      -p* | --package) selection=filtered scope=() arguments+=("$1") ;; # Cargo would ignore it next to --workspace.
      -E* | --filterset | --lib | --bin | --bins | --test | [!-]*) selection=filtered arguments+=("$1") ;;
      *) arguments+=("$1") ;;
    esac
    shift
  done
  # nextest exits with the status of the last iteration, so a stress run must end with its first failure.
  if [[ " ${run_options[*]}" == *" --stress-"* ]]; then run_options+=(--fail-fast); fi
}

prepare_tests() {
  start_build_setup git
  use_tool cargo-nextest
  # Reject a misspelled option before anything is compiled: nextest parses the arguments that precede --help.
  [[ " ${arguments[*]} " == *' -- '* ]] || cargo-nextest nextest run "${run_options[@]}" "${arguments[@]}" --help >/dev/null
  finish_build_setup
  use_shared_target
  PATH=$PATH:$nginx_directory/usr/sbin
  export WHISP_PREVIOUS_BIN=$previous_binary
  WHISP_WINDOWS_BIN=$(client_for_wine)
  export WHISP_WINDOWS_BIN
  export WHISP_VM_IMAGE=$vm_image
  export WHISP_TEST_SERVERS=$test_servers
  export WHISP_TEST_INTERPRETERS=$pinned_interpreters
  record_phase setup "$SECONDS" ok
}
