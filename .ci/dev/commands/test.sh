# ./dev test [--full] [FILTER...] [NEXTEST_OPTION...]

source .ci/dev/binary.sh
source .ci/dev/cgroup.sh
source .ci/dev/dist-tests.sh
source .ci/dev/docker.sh
source .ci/dev/fuzz.sh
source .ci/dev/interpreters.sh
source .ci/dev/haproxy.sh
source .ci/dev/languages.sh
source .ci/dev/lint.sh
source .ci/dev/nextest.sh
source .ci/dev/phases.sh
source .ci/dev/platforms.sh
source .ci/dev/servers.sh
source .ci/dev/vm.sh

main() {
  local profile=default selection=all scope=(--workspace) arguments=()
  parse_arguments "$@"
  use_delegated_cgroup "$root/dev" test "$@"
  prepare_tests
  if [[ $profile == full || ${arguments[*]} =~ slow|environment|pinned|interpreter|backends ]]; then install_interpreters; fi
  if [[ $profile == full || ${arguments[*]} =~ slow|client|shell ]]; then require_packages fish man-db zsh; fi
  if [[ $profile == full || ${arguments[*]} =~ slow|systemd ]]; then build_vm_image; fi
  if [[ $profile == full || ${arguments[*]} =~ slow|packages|compose|helm|pods ]]; then install_dist_test_tools; fi
  if [[ $profile == full || ${arguments[*]} =~ slow|languages|swift ]]; then install_action_languages; fi
  if [[ $profile == full || ${arguments[*]} =~ slow|apps|clients|composer|examples|guides|job_queues|lithops ]]; then install_without_service redis-server; fi
  if [[ $profile == full || ${arguments[*]} =~ slow|tls|http2 ]]; then require_packages default-jdk-headless nghttp2-client; fi
  if [[ $profile == full || ${arguments[*]} =~ slow|balancer|keepalived ]]; then install_keepalived; fi
  if [[ $profile == full || ${arguments[*]} =~ slow|docker ]]; then require_packages mmdebstrap debian-archive-keyring; fi
  record_phase setup "$SECONDS" ok

  if [[ $selection == filtered ]]; then
    if [[ ! -s $previous_binary && ($profile == full || ${arguments[*]} =~ upgrade|slow) ]]; then
      phase "test build" build_tests
      stop_if_failed
      phase "previous release" build_previous_release
    fi
    # cluster-tests starts the binary but does not depend on its package.
    if ((${#scope[@]} == 0)) && [[ ${arguments[*]} == *cluster-tests* ]]; then
      phase "whisp build" run_cargo build "${like_tests[@]}" --bin whisp --example whisp-client-only
      stop_if_failed
    fi
    if [[ $profile == full || ${arguments[*]} =~ slow|windows ]]; then phase "Windows build" build_client_for_wine; fi
    phase tests run_nextest full "${scope[@]}" "${arguments[@]}"
  else
    lint_phases
    stop_if_failed
    phase "test build" build_tests
    stop_if_failed
    if [[ $profile == full ]]; then
      platform_phases
      phase "Windows build" build_client_for_wine
      phase "previous release" build_previous_release
    fi
    phase tests run_nextest "$profile" --workspace "${arguments[@]}"
    if [[ $profile == full ]]; then fuzz_phases "$default_fuzz_seconds"; fi
  fi
  report_and_exit
}

# Sets main's local variables.
parse_arguments() {
  while (($# > 0)); do
    case ${1%%=*} in
      --full)
        [[ $1 == --full ]] || fail "--full takes no value"
        profile=full
        shift
        continue
        ;;
      '') fail "a test filter must not be empty" ;;
      --retries) fail "--retries is not supported: a test that fails once has failed" ;;
      --no-tests) fail "--no-tests is not supported: a filter that matches no test is an error" ;;
      -P* | --profile) fail "$1 is not supported: use --full to include the slow tests" ;;
      # The values of these options are not filters.
      -j | --jobs | --*-jobs | --test-threads | --color | --max-fail | --*status-level | --*-output | --show-progress | --stress-*)
        if [[ $1 != *=* ]]; then
          (($# > 1)) || fail "$1 needs a value"
          arguments+=("$1")
          shift
        fi
        ;;
      -p* | --package) selection=filtered scope=() ;; # Cargo would ignore it next to --workspace.
      -E* | --filterset | --lib | --bin | --bins | --test | [!-]*) selection=filtered ;;
    esac
    arguments+=("$1")
    shift
  done
}

prepare_tests() {
  local packages=(git jq npm zip python3-venv golang-go nftables procps e2fsprogs libfaketime)
  if ((EUID == 0)) && ! docker_is_running; then
    require_toolchain "${packages[@]}" docker.io
    docker_is_running || start_docker
  else
    require_toolchain "${packages[@]}"
  fi
  require_haproxy
  use_nginx
  install_test_servers
  try_packages php-cli || true
  use_tool cargo-nextest
  # Reject a misspelled option before anything is compiled: nextest parses the arguments that precede --help.
  [[ " ${arguments[*]} " == *' -- '* ]] || cargo-nextest nextest run "${arguments[@]}" --help >/dev/null
  use_rocksdb
  use_shared_target
  export WHISP_PREVIOUS_BIN=$previous_binary
  WHISP_WINDOWS_BIN=$(client_for_wine)
  export WHISP_WINDOWS_BIN
  export WHISP_VM_IMAGE=$vm_image
  export WHISP_TEST_SERVERS=$test_servers
  export WHISP_TEST_INTERPRETERS=$pinned_interpreters
}

build_tests() {
  run_cargo test --workspace --locked --no-run
  # Flush the linker's output now. Writeback during the tests would stall the nodes' fsync calls for seconds.
  sync
}
