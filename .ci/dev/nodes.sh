# Starts, calls and stops the local nodes of `./dev run` and `./dev cluster`.

whisp=target/debug/whisp
# The guest key that `whisp start --dev` creates.
sample_key=23bc46b1-71f6-4ed5-8c54-816aa4f8c502:123zO3xZCLrMN6v2BKK1dXYFpXlPkccOFqm12CdAsMgRU4VrNZ9lyGVCGuMDGIwP
sample_path=/api/v1/namespaces/_/actions/hello
build_note="This build compiles quickly, but its calls are slower. For the fast one, run ./dev build and use target/release/whisp."
node_pids=()
install_pids=()

# Reports to host.sh. Another server at the address would pass the readiness check in place of the new node.
check_free_address() { # ADDRESS ADVICE
  local host=${1%:*}
  host=${host//[][]/}
  # shellcheck disable=SC2016 # The inner shell expands them.
  if timeout 5 "$BASH" -c ': <"/dev/tcp/$0/$1"' "${host:-127.0.0.1}" "${1##*:}" 2>/dev/null; then
    add_problem "$1 is already in use: $2."
  fi
}

require_free_address() { # ADDRESS ADVICE
  check_free_address "$@"
  stop_if_host_problems
}

# A configuration file may choose another backend, so the node then checks the host itself.
needs_sandbox() { # BACKEND CONFIG_FILE [ARGUMENT...]
  [[ ${1,,} == process && -z $2 && " ${*:3}" != *' --unsafe-no-sandbox'* && -z ${WHISP_UNSAFE_NO_SANDBOX:-} ]]
}

# The dashboard's port is 47 above the API's: 3280 for 3233, 3281 for 3234.
dashboard_address() { echo "127.0.0.1:$((10#${1##*:} + 47))"; } # API_ADDRESS

start_node() { # ARGUMENT...
  remove_test_hooks
  trap stop_nodes EXIT INT TERM
  # In our process group the node would get Ctrl-C twice, and a second signal aborts its graceful shutdown.
  set -m
  "$whisp" start --dev "$@" &
  node_pids+=($!)
  set +m
}

# The binary is the one that tests use. Only these variables activate its injected bugs and test hooks.
remove_test_hooks() {
  [[ ! -v WHISP_MISTAKE ]] || say "ignoring WHISP_MISTAKE: only tests may inject a bug"
  unset WHISP_MISTAKE "${!WHISP_TEST_@}"
}

stop_nodes() {
  trap - EXIT
  kill "${node_pids[@]}" 2>/dev/null || true
  stop_installs
}

# Returns once the default kinds have their stock libraries, and installs those of other kinds in the background.
# The nodes work without them, so a failure is only a warning.
install_libraries() { # [RUNTIMES_OPTION...]
  local pid
  (require_packages npm python3-venv) || true # `whisp runtimes install` then names what is missing.
  is_running "${node_pids[0]}" || return 0
  start_install 0 nodejs:default "$@"
  start_install 0 python:default "$@"
  for pid in "${install_pids[@]}"; do wait "$pid" || return 0; done # Ctrl-C interrupts `wait`.
  install_pids=()
  start_install 19 "$@"
}

start_install() { # NICENESS ARGUMENT...
  # Its own process group lets stop_installs reach npm and pip too.
  set -m
  {
    nice -n "$1" "$whisp" runtimes install "${@:2}" </dev/null >/dev/null \
      || say "warning: some stock libraries are missing; try again with: $whisp runtimes install ${*:2}"
  } &
  install_pids+=($!)
  set +m
}

stop_installs() {
  local pid
  for pid in "${install_pids[@]}"; do kill -- "-$pid" 2>/dev/null || true; done
}

is_running() { kill -0 "$1" 2>/dev/null; }

# Fails if the node exits or is not ready within 60 s.
await_ready() { # PID ADDRESS
  local deadline=$((SECONDS + 60))
  until curl -sf --noproxy '*' -o /dev/null --max-time 5 "http://$2/ping"; do
    is_running "$1" && ((SECONDS < deadline)) || return 1
    sleep 0.2
  done
}

# Waits for all nodes and returns the exit status of the last one.
await_exit() {
  local pid
  for pid in "${node_pids[@]}"; do
    while is_running "$pid"; do wait "$pid" || true; done # A signal interrupts `wait`.
  done
  trap - EXIT
  stop_installs
  wait "$pid"
}

create_sample_action() { # ADDRESS
  local code="function main(args) { return { greeting: 'Hello, ' + (args.name || 'stranger') + '!' } }"
  say "creating the action hello"
  call_api PUT "http://$1$sample_path?overwrite=true" "{\"exec\": {\"kind\": \"nodejs:default\", \"code\": \"$code\"}}" >/dev/null
}

invoke_sample_action() { # ADDRESS NAME
  local result
  result=$(call_api POST "http://$1$sample_path?blocking=true&result=true" "{\"name\": \"$2\"}")
  say "$1 answers $result"
}

call_api() { # METHOD URL JSON
  local body
  body=$(curl -sS --noproxy '*' --fail-with-body -u "$sample_key" -X "$1" "$2" -H 'Content-Type: application/json' -d "$3") \
    || fail "$1 $2 failed: $body"
  echo "$body"
}
