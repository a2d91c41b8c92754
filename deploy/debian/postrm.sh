#!/bin/sh
# Never deletes the data directory, even on purge: it may hold the only copy of users' functions.
set -e

data=/var/lib/whisp

if [ "$1" = remove ]; then
  # A purge deletes the configuration, whose parameter_storage keys may be needed to read the data.
  if [ -f /etc/whisp.toml ] && [ -d "$data/store" ]; then
    install -T -m 600 /etc/whisp.toml "$data/whisp.toml.saved"
  fi
  if [ -d /run/systemd/system ]; then
    systemctl --system daemon-reload || true
  fi
fi

if [ "$1" = purge ]; then
  if command -v deb-systemd-helper >/dev/null; then
    deb-systemd-helper purge whisp.service >/dev/null || true
  fi
  # `rmdir` succeeds only if no node ever ran.
  if [ -d "$data" ] && ! rmdir "$data" 2>/dev/null; then
    echo "Whisp's data was kept. To delete it, run:  sudo rm -r $data"
  fi
fi
