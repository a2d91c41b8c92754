# shellcheck shell=bash
# Further functions for the guides that run on Debian machines.

# shellcheck source=cluster-tests/guides/helpers.sh
source /mnt/guides/helpers.sh

# Waits for the node, which takes less time than a person needs for the next step.
ready() { # [PORT]
  eventually curl --silent --show-error --fail "http://127.0.0.1:${1:-3233}/ready"
}

# Stops the service, and whatever `page_in_background` has started.
stop_nodes() { systemctl stop 'whisp.servic[e]' 'terminal-*'; }

# Leaves the package installed, with no node, data or client settings.
no_node() {
  [[ -e /usr/bin/whisp ]] || apt-get install /media/whisp_*.deb
  stop_nodes
  rm -rf /var/lib/whisp* ~/.wskprops
  install -m 600 /mnt/deploy/systemd/whisp.toml /etc/whisp.toml
  new_folder
}

# Starts the service with no data, and connects the client.
new_node() {
  no_node
  systemctl start whisp
  whisp setup
  connect
}

# Sets the variables of the pages' curl commands.
connect() {
  AUTH=$(sed -n 's/^AUTH=//p' ~/.wskprops)
  export AUTH HOST=http://127.0.0.1:3233
}

# Runs the page's command, or COMMAND, as in a second terminal.
page_in_background() { # [COMMAND]
  systemd-run --unit "terminal-$SRANDOM" --collect --same-dir --property Delegate=yes --property KillMode=mixed \
    --setenv HOME ${WHISP_DATA_DIR:+--setenv WHISP_DATA_DIR} ${WHISP_TOKEN:+--setenv WHISP_TOKEN} bash -c "${1:-$TEXT}"
}

# Replaces the running node with that of the page's `whisp start`.
page_starts() { # [PORT]
  stop_nodes
  page_in_background
  ready "${1:-3233}"
}

# Writes the service's configuration, with Pebble in place of Let's Encrypt.
write_config() { # TEXT
  sed "/^\[tls.acme\]/a directory = \"$(cat /mnt/acme-directory)\"\nca_file = \"/mnt/acme-server.pem\"" <<<"$1" |
    sudo tee /etc/whisp.toml
}

# Restarts the service with the page's block as its configuration.
configure() { # [PORT]
  stop_nodes
  write_config $'data_dir = "/var/lib/whisp"\n'"$TEXT"
  systemctl start whisp
  ready "${1:-3233}"
}

# Restarts the service with HTTPS for whisp.example.com and for apps.
enable_https() {
  TEXT='[http]
public_url = "https://whisp.example.com"
api_addr = ":80"
apps_domain = "apps.example.com"
[tls]
addr = ":443"
[tls.acme]
accept_terms = true
domains = ["whisp.example.com"]' configure 80
  eventually curl --silent --show-error --fail https://whisp.example.com/api/v1
  whisp property set --apihost https://whisp.example.com
}

# Whether three nodes have equal copies of every part of the data.
replicated() {
  local rows
  rows=$(sudo whisp cluster verify | grep -E '^(meta|shard)') && ! grep -Ev 'equal +\w+, \w+, \w+:' <<<"$rows"
}
