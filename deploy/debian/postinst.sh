#!/bin/sh
# Enables and starts the service, or restarts it after an upgrade.
set -e

case $1 in
  configure | abort-upgrade | abort-deconfigure | abort-remove) ;;
  *) exit 0 ;;
esac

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
    echo "Restarting whisp.service; running activations finish first."
  fi
  # This does not start a service that is both disabled and stopped.
  deb-systemd-invoke restart whisp.service >/dev/null || true
fi

if [ "$1" = configure ] && [ -z "${2:-}" ]; then
  if [ ! -d /run/systemd/system ]; then
    echo "systemd is not running, so start Whisp yourself:  sudo whisp start --config /etc/whisp.toml"
  elif ! systemctl --quiet is-active whisp.service; then
    echo "whisp.service is not running; see \`journalctl -u whisp\`, then:  sudo systemctl start whisp"
  fi
  echo "To create a user and deploy an example, run:  sudo whisp setup --example"
fi
