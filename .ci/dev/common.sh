# Paths, messages and locks that every other file uses.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
caller_directory=$PWD
cache=$(realpath -ms "${WHISP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/whisp}")

# Without this trap, a child that handles Ctrl-C would look like a failed step and start a fallback.
trap 'exit 130' INT

say() { printf '\033[1m==>\033[0m %s\n' "$*" >&2; }

fail() {
  printf 'dev: %s\n' "$*" >&2
  exit 1
}

# Debian puts the sbin directories in root's PATH only.
have() { PATH=$PATH:/usr/sbin:/sbin command -v "$1" >/dev/null 2>&1; }

prepend_path() { # DIRECTORY
  [[ $PATH == "$1":* ]] || PATH=$1:$PATH
}

# Prints a short cache key for standard input.
digest() { sha256sum | cut -c 1-12; }

# Holds an exclusive lock on descriptor 9 until this process and the children that inherit it have exited.
acquire_lock() { # FILE
  mkdir -p "$(dirname "$1")"
  exec 9>"$1"
  if ! flock -n 9; then
    say "waiting for another ./dev to release $1"
    flock 9
  fi
}

# Creates DIRECTORY with install/RECIPE.sh, unless it contains FILE already.
install_once() { # DIRECTORY FILE RECIPE [ARGUMENT...]
  [[ -s $1/$2 ]] || WHISP_CACHE=$cache "$BASH" "$root/.ci/dev/install.sh" "$@" >&2
}
