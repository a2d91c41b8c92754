# shellcheck shell=bash
# system-upgrade.sh STEP: one step of system_upgrade.rs, inside the Debian machine.
set -euo pipefail

apps=(next django5 django6 plain)

expect() { # TEXT COMMAND...
  local output
  output=$("${@:2}")
  [[ $output == *"$1"* ]] || { echo "${*:2} did not print '$1': $output" >&2 && exit 1; }
}

page() { curl --silent --show-error "http://$1.localhost:3233${2:-/}"; }

# systemctl returns before the node listens.
wait_until_ready() { curl --silent --fail --retry 60 --retry-delay 1 --retry-connrefused http://127.0.0.1:3233/ready; }

speed_up_dpkg() {
  printf '%s\n' force-unsafe-io 'path-exclude=/usr/share/'{doc,man,locale}'/*' | sudo tee /etc/dpkg/dpkg.cfg.d/fast
}

use_mirror() {
  local url=http://127.0.0.1:8000
  sudo sed -i "/^\[containers]/a allowed_networks = ['127.0.0.1:8000']\nnpm_registry_url = '$url'\npip_index_url = '$url/pypi'" /etc/whisp.toml
  printf "[toolchains]\nchannel = '%s'\n" "$url/conda-forge" | sudo tee -a /etc/whisp.toml
  sudo systemctl restart whisp
}

deploy() {
  wait_until_ready
  expect v18. node --version
  cp -r /srv/projects/* .
  mkdir plain built
  echo 'require("http").createServer((_, response) => response.end(process.version)).listen(process.env.PORT);' >plain/server.js
  echo 'function main() { return { version: process.version }; }' >js.js
  printf 'import sys\ndef main(args): return {"version": sys.version}\n' >py.py
  { echo 'import sqlparse' && cat py.py; } >built/__main__.py
  echo sqlparse >built/requirements.txt
  whisp action create js js.js
  whisp action create py py.py
  whisp action create built built
  for app in vite "${apps[@]}"; do whisp app deploy "$app" "$app" --temporary-data; done
}

check() {
  wait_until_ready
  expect /assets/index- page vite
  expect 'Hello World!' page next
  expect /en/5.2/ page django5
  expect /en/6.1/ page django6
  expect v18. page plain
  expect '"v18.' whisp action invoke js --result
  expect '"3.11.' whisp action invoke py --result
  expect '"3.11.' whisp action invoke built --result
}

upgrade() {
  echo 'deb [trusted=yes] file:/srv/trixie ./' | sudo tee /etc/apt/sources.list
  sudo apt-get -qq update
  # systemd-nspawn mounts the host's time zone over a file that tzdata replaces.
  if mountpoint --quiet /etc/localtime; then sudo umount /etc/localtime; fi
  sudo DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dpkg::Options::=--force-confold --autoremove full-upgrade | tail -n 100
  # Debian's release notes end with the removal of obsolete packages.
  sudo apt-get -qq purge '?obsolete ?name(python3.11)' >/dev/null
  expect trixie cat /etc/os-release
  expect v20. node --version
  [[ ! -e /usr/bin/python3.11 ]]
}

has_replacements() {
  expect nodejs-18. whisp toolchain list
  expect python-3.11. whisp toolchain list
  [[ $(whisp status) != *'no live node'* ]]
}

# Without a restart of the node, which must notice the upgrade by itself.
replace_containers() {
  for app in "${apps[@]}"; do whisp app restart "$app"; done
  for action in js py built; do whisp action update "$action" --param upgraded true; done
}

"$1"
