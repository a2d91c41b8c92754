# ./dev run [ARGS...]

source .ci/dev/binary.sh
source .ci/dev/nodes.sh
source .ci/dev/sandbox.sh

address_advice='stop that server (an earlier ./dev run?), or add --api-addr 127.0.0.1:3234 --data-dir whisp-data-2'

main() {
  local address=${WHISP_API_ADDR:-127.0.0.1:3233} argument previous='' location=()
  local backend=${WHISP_BACKEND:-process} dashboard=${WHISP_DASHBOARD_ADDR:-} link='see the log above'
  local data=${WHISP_DATA_DIR:-whisp-data} config=${WHISP_CONFIG:-}
  for argument; do
    [[ $previous != --* || $previous == *=* || $argument == --* ]] || argument=$previous=$argument
    case $argument in
      --api-addr=*) address=${argument#*=} ;;
      --dashboard-addr=*) dashboard=${argument#*=} ;;
      --backend=*) backend=${argument#*=} ;;
      --config=*) config=${argument#*=} location+=("$argument") ;;
      --data-dir=*) data=${argument#*=} location+=("$argument") ;;
    esac
    previous=$argument
  done
  [[ $previous != --api-addr && $address =~ :[0-9]+$ ]] || fail "the API address must have the form HOST:PORT"
  if [[ -z $dashboard ]]; then
    dashboard=$(dashboard_address "$address")
    link=http://$dashboard/dashboard/
  fi

  [[ " $* " =~ \ (-h|--help)\  ]] || check_host "$@"
  build_development_binary
  require_free_address "$address" "$address_advice" # The build may have taken minutes.
  WHISP_DASHBOARD_ADDR=$dashboard start_node "$@"
  if await_ready "${node_pids[0]}" "$address"; then
    create_sample_action "$address"
    invoke_sample_action "$address" Whisp
    [[ ${backend,,} =~ ^(docker|simulated)$ ]] || install_libraries "${location[@]}"
    print_examples "$address" "$link"
  elif is_running "${node_pids[0]}"; then
    fail "the node did not become ready within 60 s"
  fi
  await_exit
}

# Reads main's local variables. The build reports these problems together with its own.
check_host() { # ARGS...
  check_free_address "$address" "$address_advice"
  check_free_address "$dashboard" "stop that server, or choose another --dashboard-addr"
  [[ -n $config ]] || check_writable "$data"
  if needs_sandbox "$backend" "$config" "$@"; then check_sandbox "$root/$whisp"; fi
}

print_examples() { # ADDRESS DASHBOARD_LINK
  cat >&2 <<HELP

  curl --noproxy '*' -u $sample_key \\
    -H 'Content-Type: application/json' -d '{"name": "you"}' \\
    'http://$1$sample_path?blocking=true&result=true'

  $whisp property set --apihost http://$1 --auth $sample_key
  $whisp action invoke hello --result --param name you

  Dashboard: $2

  $build_note

  Ctrl-C stops the node.

HELP
}
