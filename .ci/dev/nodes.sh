# Starts, calls and stops the local nodes of `./dev run` and `./dev cluster`.

# The guest key that `whisp start --dev` creates.
sample_key=23bc46b1-71f6-4ed5-8c54-816aa4f8c502:123zO3xZCLrMN6v2BKK1dXYFpXlPkccOFqm12CdAsMgRU4VrNZ9lyGVCGuMDGIwP
sample_path=/api/v1/namespaces/_/actions/hello
node_pids=()

# Another server at the address would pass the readiness check in place of the new node.
require_free_address() { # ADDRESS ADVICE
  ! curl -s -o /dev/null --max-time 5 "http://$1/ping" || fail "$1 is already in use: $2"
}

start_node() { # ARGUMENT...
  trap stop_nodes EXIT INT TERM
  # In our process group the node would get Ctrl-C twice, and a second signal aborts its graceful shutdown.
  set -m
  target/release/whisp start --dev "$@" &
  node_pids+=($!)
  set +m
}

stop_nodes() {
  trap - EXIT
  kill "${node_pids[@]}" 2>/dev/null || true
}

is_running() { kill -0 "$1" 2>/dev/null; }

# Fails if the node exits or is not ready within 60 s.
await_ready() { # PID ADDRESS
  local deadline=$((SECONDS + 60))
  until curl -sf -o /dev/null --max-time 5 "http://$2/ping"; do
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
  body=$(curl -sS --fail-with-body -u "$sample_key" -X "$1" "$2" -H 'Content-Type: application/json' -d "$3") \
    || fail "$1 $2 failed: $body"
  echo "$body"
}
