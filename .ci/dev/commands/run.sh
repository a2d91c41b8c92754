# ./dev run [ARGS...]

source .ci/dev/binary.sh
source .ci/dev/nodes.sh

main() {
  local address=${WHISP_API_ADDR:-127.0.0.1:3233} argument previous='' location=()
  local backend=${WHISP_BACKEND:-process} dashboard=${WHISP_DASHBOARD_ADDR:-} link='see the log above'
  for argument; do
    [[ $previous != --* || $previous == *=* || $argument == --* ]] || argument=$previous=$argument
    case $argument in
      --api-addr=*) address=${argument#*=} ;;
      --dashboard-addr=*) dashboard=${argument#*=} ;;
      --backend=*) backend=${argument#*=} ;;
      --config=* | --data-dir=*) location+=("$argument") ;;
    esac
    previous=$argument
  done
  [[ $previous != --api-addr && $address =~ :[0-9]+$ ]] || fail "the API address must have the form HOST:PORT"
  if [[ -z $dashboard ]]; then
    dashboard=$(dashboard_address "$address")
    link=http://$dashboard/dashboard/
  fi

  build_development_binary
  require_free_address "$address" \
    "stop that server (an earlier ./dev run?), or add --api-addr 127.0.0.1:3234 --data-dir whisp-data-2"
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

print_examples() { # ADDRESS DASHBOARD_LINK
  cat >&2 <<HELP

  curl -u $sample_key \\
    -H 'Content-Type: application/json' -d '{"name": "you"}' \\
    'http://$1$sample_path?blocking=true&result=true'

  $whisp property set --apihost http://$1 --auth $sample_key
  $whisp action invoke hello --result --param name you

  Dashboard: $2

  $build_note

  Ctrl-C stops the node.

HELP
}
