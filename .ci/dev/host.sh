# Collects what this machine lacks, so that one message lists all of it before anything is built.

oldest_nodejs=18
host_problems=()
host_notes=()
absent_packages=()

add_problem() { host_problems+=("$(list_item "$@")"); } # TEXT [COMMAND...]

# A note is shown with the problems, but stops nothing.
add_note() { host_notes+=("$(list_item "$@")"); } # TEXT [COMMAND...]

list_item() { # TEXT [COMMAND...]
  printf -- '- %s\n' "$1"
  (($# == 1)) || printf '    %s\n' "${@:2}"
}

stop_if_host_problems() {
  ((${#absent_packages[@]} == 0)) || add_package_problem
  if ((${#host_problems[@]} > 0)); then
    fail "$(printf '%s\n' 'this machine is not ready. Fix the following, then try again.' "${host_problems[@]}" "${host_notes[@]}")"
  fi
  ((${#host_notes[@]} == 0)) || printf '%s\n' "${host_notes[@]}" >&2
  host_notes=()
}

# Missing packages are no problem if ./dev can install them.
check_packages() { # NAME...
  can_install_packages || mapfile -t -O "${#absent_packages[@]}" absent_packages < <(missing_packages "$@")
}

# The optional packages are added so that a fresh machine needs only one command.
add_package_problem() {
  local packages
  mapfile -t packages < <(missing_packages "${absent_packages[@]}" "${prebuilt_rocksdb_packages[@]}" | sort -u)
  if have apt-get; then
    add_problem "Packages are missing:" "$(install_command "${packages[@]}")"
  else
    add_problem "Install your distribution's equivalents of these Debian packages:" "${packages[*]}"
  fi
}

# Node.js builds the dashboard and runs the sample action. Ubuntu 22.04's is too old.
check_nodejs() {
  local version
  if have node; then version=$(node --version); else version=$(candidate_version nodejs); fi
  if [[ $version =~ ^v?([0-9]+) ]] && ((BASH_REMATCH[1] < oldest_nodejs)); then
    add_problem "Node.js $version is too old. Install $oldest_nodejs or later, with npm, from https://nodejs.org/en/download."
  else
    check_packages nodejs npm
  fi
}

# `sudo ./dev run` leaves directories that belong to root.
check_writable() { # DIRECTORY...
  local directory
  for directory; do
    [[ ! -e $directory || -w $directory ]] ||
      add_problem "$directory is not writable:" "sudo chown -R $EUID $(printf %q "$(realpath "$directory")")"
  done
}
