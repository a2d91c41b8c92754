# Selects the rows of prerequisites.txt that a run needs, and provides them.

source .ci/dev/dist-tests.sh
source .ci/dev/interpreters.sh
source .ci/dev/platforms.sh
source .ci/dev/servers.sh
source .ci/dev/vm.sh

# The selected rows, as "NEED PACKAGES INSTALLER".
prerequisites=()

# Prints each row on one line.
prerequisite_rows() { grep '^[^#]' .ci/dev/prerequisites.txt | sed -z 's/\n  */ /g'; }

# Selects the rows for which `PREDICATE ARGUMENT RUN TEST_PATTERN...` succeeds.
select_prerequisites() { # PREDICATE ARGUMENT
  local row
  while read -ra row; do
    [[ ${row[1]} != root || $EUID == 0 ]] || continue
    if "$@" "${row[0]}" "${row[@]:4}"; then prerequisites+=("${row[*]:1:3}"); fi
  done < <(prerequisite_rows)
}

# A whole run knows its rows before it has compiled anything.
is_needed_by_profile() { [[ $1 == full || $2 == gate ]]; } # PROFILE RUN

# LIST has a line "BINARY NAME" for each selected test. The ID of a library's unit tests has no "::".
is_needed_by_tests() { # LIST RUN TEST_PATTERN...
  local IFS='|'
  sed -n '/^[^ ]*::/ s| |/|p' "$1" | grep -E "^([^/]*/)?(${*:3})" >/dev/null
}

# Prints the packages of the selected rows whose NEED matches.
prerequisite_packages() { # NEED_PATTERN
  printf '%s\n' "${prerequisites[@]}" | awk -v need="^($1)$" 'NF && $1 ~ need && $2 != "-" { print $2 }' | tr , '\n' | sort -u
}

has_row_packages() { # PACKAGES
  local packages
  IFS=, read -ra packages <<<"$1"
  [[ $1 == - ]] || has_packages "${packages[@]}"
}

# Reports to host.sh.
check_prerequisites() {
  local packages
  mapfile -t packages < <(prerequisite_packages required)
  check_packages "${packages[@]}"
}

# Installs all packages in one transaction, and then runs the installers side by side.
install_prerequisites() {
  local all row packages installer failed=()
  local -A pids=()
  mapfile -t all < <(prerequisite_packages '.*')
  try_packages "${all[@]}"
  for row in "${prerequisites[@]}"; do
    read -r _ packages installer <<<"$row"
    if [[ $installer == - || $installer == cargo:* ]] || ! has_row_packages "$packages"; then continue; fi
    "$installer" &
    pids[$installer]=$!
  done
  for installer in "${!pids[@]}"; do wait "${pids[$installer]}" || failed+=("$installer"); done
  ((${#failed[@]} == 0)) || fail "these steps failed, with the errors above: ${failed[*]}"
}

# Runs the installers that compile, one at a time. JOB is the one that runs install_prerequisites.
build_prerequisites() { # JOB
  local row packages installer
  for row in "${prerequisites[@]}"; do
    read -r _ packages installer <<<"$row"
    [[ $installer == cargo:* ]] || continue
    [[ $packages == - ]] || await_phase "$1"
    if has_row_packages "$packages"; then phase "${installer#cargo:}" "${installer#cargo:}"; fi
  done
}

report_missing_prerequisites() {
  local all missing
  mapfile -t all < <(prerequisite_packages '.*')
  mapfile -t missing < <(missing_packages "${all[@]}")
  if ((${#missing[@]} == 0)); then
    return 0
  elif have apt-get && ! can_install_packages; then
    say "some tests need more packages: $(install_command "${missing[@]}")"
  else
    say "some tests need the equivalents of these Debian packages: ${missing[*]}"
  fi
}

# Tests never download a part of Rust.
build_windows_client() {
  if [[ -d $(rustc --print target-libdir --target "$windows_target") ]]; then
    build_client_for_wine
  else
    say "to test the Windows client, first run: rustup target add $windows_target"
    rm -f "$(client_for_wine)" # The tests would run an earlier build.
  fi
}
