# What the slow tests of the package, the compose file and the Helm chart need, in $test_servers.

conda_pins=$root/.ci/tools/conda-packages.txt

install_debian_root() {
  install_server debian-root /etc/os-release
}

install_debian_upgrade() {
  conda_supports_host || return 0
  install_server debian-upgrade
  install_server framework-mirror "$root/.ci/dev/static_mirror.py"
}

install_compose() {
  conda_supports_host || return 0
  install_server compose "$conda_pins"
}

install_kubernetes() {
  conda_supports_host && have apt-get || return 0
  install_server kubernetes "$conda_pins" "$root/.ci/dev/install/etcd.sh"
}
