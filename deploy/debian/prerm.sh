#!/bin/sh
# Stops the service on removal. During an upgrade the node keeps serving until postinst restarts it.
set -e

if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
  deb-systemd-invoke stop whisp.service >/dev/null || true
fi
