# The servers and clients that end-to-end tests run. The tests start and stop them: see cluster-tests/src/servers.rs.

# One directory per server that is not a Debian package.
test_servers=$cache/servers

# For ./dev test. Only root can install Debian packages; other users' runs skip the tests whose programs are missing.
install_test_servers() {
  install_kafka
  install_mosquitto
  install_pebble
  install_registry
  install_tinyproxy
  install_without_service postgresql
  install_postgres_versions
  install_couchdb
  install_seaweedfs
  install_observability_tools
  install_browser
}

# Fills $test_servers/NAME with install/NAME.sh, again whenever the recipe or a PIN_FILE changes.
install_server() { # NAME [PIN_FILE...]
  local marker
  marker=installed-$(cat "$root/.ci/dev/install/$1.sh" "${@:2}" | digest)
  install_once "$test_servers/$1" "$marker" server "$1"
}

# Succeeds if the packages are present or were installed; fails if that would need root.
try_packages() { # NAME...
  ((EUID == 0)) || [[ -z $(missing_packages "$@") ]] || return 1
  require_packages "$@"
}

# Installs a Debian package and undoes the start of its service. An existing installation is left alone.
install_without_service() { # PACKAGE [SERVICE]
  local PATH=$PATH:/usr/sbin:/sbin
  if ((EUID != 0)) || has_package "$1"; then return 0; fi
  require_packages "$1"
  invoke-rc.d --quiet "${2:-$1}" stop >/dev/null
  update-rc.d "${2:-$1}" disable
}

install_kafka() {
  try_packages default-jre-headless maven kcat || return 0
  install_server kafka "$root"/.ci/tools/kafka/{pom.xml,jars.sha256}
}

install_mosquitto() {
  install_without_service mosquitto
  try_packages mosquitto-clients || return 0
}

install_keepalived() {
  install_without_service keepalived
  try_packages curl || return 0
}

install_registry() {
  install_without_service docker-registry
}

install_tinyproxy() {
  try_packages tinyproxy-bin || return 0
}

install_pebble() {
  try_packages pebble golang-go || return 0
  install_server pebble
}

install_observability_tools() {
  try_packages python3-venv || return 0
  install_server rotel
  have apt-get || return 0
  install_server promtool
  install_server prometheus
}

install_browser() {
  try_packages chromium || return 0
}

# Debian has one version of PostgreSQL.
install_postgres_versions() {
  conda_supports_host && try_packages python3-venv tzdata || return 0
  install_server postgres "$root/.ci/tools/conda-postgres.txt"
}

# Debian has no CouchDB package.
install_couchdb() {
  conda_supports_host && try_packages python3-venv || return 0
  install_server couchdb "$root/.ci/tools/conda-couchdb.txt"
}

# Debian has no S3 server.
install_seaweedfs() {
  conda_supports_host && try_packages python3-venv curl || return 0
  install_server seaweedfs "$root/.ci/tools/conda-seaweedfs.txt"
}
