#!/bin/sh
# Enables and starts the service, or restarts it after an upgrade once its cluster can spare the node.
set -e

case $1 in
  configure | abort-upgrade | abort-deconfigure | abort-remove) ;;
  *) exit 0 ;;
esac

# Runs `whisp node` against the service. A URL or an option from the caller's environment must not redirect it.
ask_node() {
  env -i PATH="$PATH" timeout 10 whisp node "$@" --data-dir "$data_dir" 2>&1
}

# `whisp node can-stop` never approves a node of such a cluster.
has_fewer_than_three_storage_nodes() {
  nodes=$(ask_node list --json) || return 1
  all=$(echo "$nodes" | grep -c '"id":')
  compute=$(echo "$nodes" | grep -c '"role": "compute"')
  [ $((all - compute)) -lt 3 ]
}

# Fails if the cluster still needs the node with the process ID $1 after $2 seconds.
await_approval() {
  # The open store shows the data directory, wherever it was configured.
  lock=$(find "/proc/$1/fd" -lname '*/store/whisp.lock' -printf '%l' -quit 2>/dev/null)
  data_dir=${lock%/store/whisp.lock}
  data_dir=${data_dir:-/var/lib/whisp}
  deadline=$(($(date +%s) + $2))
  announced=
  while :; do
    answer=$(ask_node can-stop) && return
    case $? in
      3)
        echo "Warning: the node does not serve, so it is restarted without the check of its cluster. $answer" >&2
        return
        ;;
      # A node that is too busy to answer may still be needed for the quorum.
      124) answer="The node did not answer within 10 s." ;;
      *)
        if has_fewer_than_three_storage_nodes; then
          echo "With fewer than three nodes that store data, Whisp is unavailable during the restart."
          return
        fi
        ;;
    esac
    if [ "$(date +%s)" -ge "$deadline" ]; then
      echo "$answer" >&2
      return 1
    fi
    [ "$answer" = "$announced" ] || echo "Waiting until the cluster can spare this node, for at most $2 s. $answer"
    announced=$answer
    sleep 2
  done
}

# A failure leaves the package unconfigured, which also stops a tool that upgrades one machine after another.
restart_running_node() {
  pid=$(systemctl show --property=MainPID --value whisp.service)
  if [ "$(stat -L -c %d:%i "/proc/$pid/exe" 2>&1)" = "$(stat -L -c %d:%i /usr/bin/whisp 2>&1)" ]; then
    echo "whisp.service already runs the installed version."
    return
  fi
  seconds=${WHISP_RESTART_WAIT:-120}
  case $seconds in
    *[!0-9]* | 0?*)
      echo "WHISP_RESTART_WAIT must be a number of seconds, not '$seconds'." >&2
      exit 1
      ;;
  esac
  if ! await_approval "$pid" "$seconds"; then
    echo "whisp.service was not restarted, because its cluster could lose its quorum. The old version still runs." >&2
    echo "Once \`sudo whisp node can-stop\` approves, run:  sudo dpkg --configure whisp" >&2
    echo "To accept an outage instead, first run:  sudo systemctl restart whisp" >&2
    exit 1
  fi
  echo "Restarting whisp.service; running activations finish first."
  deb-systemd-invoke restart whisp.service >/dev/null || true
}

# Administrative commands look for the node here, also before its first start.
[ -e /var/lib/whisp ] || install -d -m 700 /var/lib/whisp

# `was-enabled` is true on a first installation, and false once the administrator has disabled the service.
if deb-systemd-helper --quiet was-enabled whisp.service; then
  deb-systemd-helper enable whisp.service >/dev/null || true
else
  deb-systemd-helper update-state whisp.service >/dev/null || true
fi

if [ -d /run/systemd/system ]; then
  systemctl --system daemon-reload || true
  if [ -n "${2:-}" ] && systemctl --quiet is-active whisp.service; then
    restart_running_node
  else
    # This does not start a service that is both disabled and stopped.
    deb-systemd-invoke restart whisp.service >/dev/null || true
  fi
fi

if [ "$1" = configure ] && [ -z "${2:-}" ]; then
  if [ ! -d /run/systemd/system ]; then
    echo "systemd is not running, so start Whisp yourself:  sudo whisp start --config /etc/whisp.toml"
  elif ! systemctl --quiet is-active whisp.service; then
    echo "whisp.service is not running; see \`journalctl -u whisp\`, then:  sudo systemctl start whisp"
  fi
  echo "To create a user and deploy an example, run:  sudo whisp setup --example"
fi
