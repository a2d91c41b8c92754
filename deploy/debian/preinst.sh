#!/bin/sh
# Refuses an upgrade after which the node could not start beside the other nodes of its cluster.
set -e

# The oldest feature level at which this release serves.
oldest_level=7

if [ "$1" != upgrade ] || [ ! -d /run/systemd/system ] || ! systemctl --quiet is-active whisp.service; then
  exit 0
fi

# The open store shows the data directory, wherever it was configured.
pid=$(systemctl show --property=MainPID --value whisp.service)
lock=$(find "/proc/$pid/fd" -lname '*/store/whisp.lock' -printf '%l' -quit 2>/dev/null) || true
data_dir=${lock%/store/whisp.lock}

# The installed release answers. A URL or an option from the caller's environment must not redirect it.
ask() {
  env -i PATH="$PATH" timeout 30 whisp "$@" --json --data-dir "${data_dir:-/var/lib/whisp}" 2>/dev/null
}

# A node that does not serve is checked when it starts. A single node migrates its data then.
nodes=$(ask node list) || exit 0
[ "$(echo "$nodes" | grep -c '"id":')" -gt 1 ] || exit 0
# `whisp status` exits with 1 if the cluster has a problem.
status=$(ask status) || true
[ -n "$status" ] || exit 0
level=$(echo "$status" | sed -n '/"upgrade": {/,$ s/^ *"level": \([0-9]*\).*/\1/p' | head -n 1)
# The first release reports no level.
level=${level:-1}
[ "$level" -lt "$oldest_level" ] || exit 0

echo "Whisp was not upgraded: its cluster runs at feature level $level, and this release needs $oldest_level beside other nodes." >&2
echo "Either upgrade all nodes as far as 0.7.0 and run \`whisp cluster finalize\`," >&2
echo "or run \`systemctl stop whisp\` on all nodes, and then install this package on each." >&2
exit 1
