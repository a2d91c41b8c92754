# HAProxy for the load balancer tests.

# Other users cannot install it, so their runs skip those tests. An existing installation is left alone.
require_haproxy() {
  local PATH=$PATH:/usr/sbin:/sbin
  if ((EUID != 0)) || have haproxy; then return 0; fi
  require_packages haproxy
  # The tests start their own instances, so undo the package's start of its service.
  invoke-rc.d --quiet haproxy stop >/dev/null
  update-rc.d haproxy disable
}
