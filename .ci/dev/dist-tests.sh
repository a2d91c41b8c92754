# What the slow tests of the package, the compose file and the Helm chart need, in $test_servers.

# Only root can build and boot a Debian root. Other users' runs report that these tests were skipped.
install_dist_test_tools() {
  local pins=$root/.ci/tools/conda-packages.txt
  ((EUID == 0)) && conda_supports_host && have apt-get || return 0
  require_packages binutils dpkg-dev lintian systemd-container docker.io
  install_server debian-root /etc/os-release
  install_server debian-upgrade
  install_server framework-mirror "$root/.ci/dev/static_mirror.py"
  install_server compose "$pins"
  install_server kubernetes "$pins" "$root/.ci/dev/install/etcd.sh"
}
