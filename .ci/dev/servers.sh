# The servers that end-to-end tests run and that are not installed as Debian packages. prerequisites.txt says which tests
# need them. The tests start and stop them: see cluster-tests/src/servers.rs.

# One directory per server.
test_servers=$cache/servers

# Fills $test_servers/NAME with install/NAME.sh, again whenever the recipe or a PIN_FILE changes.
install_server() { # NAME [PIN_FILE...]
  local marker
  marker=installed-$(cat "$root/.ci/dev/install/$1.sh" "${@:2}" | digest)
  install_once "$test_servers/$1" "$marker" server "$1"
}

install_kafka() {
  install_server kafka "$root"/.ci/tools/kafka/{pom.xml,jars.sha256}
}

install_recent_pebble() {
  install_server pebble
}

install_rotel() {
  install_server rotel
}

install_prometheus() {
  have apt-get || return 0
  with_package_lock install_server promtool
  with_package_lock install_server prometheus
}

# Debian has one version of PostgreSQL.
install_postgres_versions() {
  conda_supports_host || return 0
  install_server postgres "$root/.ci/tools/conda-postgres.txt"
}

# Debian has no CouchDB package.
install_couchdb() {
  conda_supports_host || return 0
  install_server couchdb "$root/.ci/tools/conda-couchdb.txt"
}

# Debian has no S3 server.
install_seaweedfs() {
  conda_supports_host || return 0
  install_server seaweedfs "$root/.ci/tools/conda-seaweedfs.txt"
}

install_swift() {
  install_server swift-root
}
