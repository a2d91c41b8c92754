# shellcheck shell=bash disable=SC2034,SC2154,SC2329 # ./dev shares these variables and calls these functions.
# Replaces what would download, compile or change the machine. Each stand-in appends a line to $WHISP_CACHE/calls.
#
# MISSING lists the packages that are not installed, UNAVAILABLE those that APT lacks, and TESTS is nextest's listing.

record() { echo "$*" >>"$cache/calls"; }

# Returns once a call has been recorded, and fails after 20 s.
await_call() { # PATTERN
  local deadline=$((SECONDS + 20))
  until grep -qs -- "$1" "$cache/calls"; do
    ((SECONDS < deadline)) || fail "no call matches $1"
    sleep 0.02
  done
}

has_package() { [[ " ${MISSING:-} " != *" $1 "* ]] || grep -qs "^apt install.* $1\( \|$\)" "$cache/calls"; }
can_install_packages() { [[ ! -v ORDINARY_USER ]]; }
have() { [[ $1 == apt-get ]] || command -v "$1" >/dev/null; }
candidates() {
  local package
  for package; do [[ " ${UNAVAILABLE:-} " == *" $package "* ]] || echo "$package 1.0"; done
}
run_apt() { record apt "$@"; }
disable_services() { :; }
install_once() { record install "${@:3}"; }
start_docker() { record start docker; }
use_tool() { :; }
use_rocksdb() { :; }
use_delegated_cgroup() { :; }
can_create_namespaces() { (($# > 0)); }
can_open_tun() { :; }
cargo-nextest() { :; }
cargo() { record cargo "$@"; }
sync() { :; }

# A test defines `during_cargo` to act while Cargo runs.
run_cargo() {
  record cargo "$@"
  if [[ $1 == nextest && $2 == list ]]; then echo "$TESTS"; fi
  during_cargo "$@"
}
during_cargo() { :; }

# The real one would remove the report of the run that this test is a part of.
junit_report() { echo "$cache/junit.xml"; }
