# The Rust toolchain. Building and testing use the one that is installed, whatever its version above the minimum.

# Puts the first toolchain that is new enough on the path, or reports that there is none.
check_rust() {
  local oldest directory version found=''
  export RUSTUP_AUTO_INSTALL=0
  oldest=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' "$root/Cargo.toml")
  while read -r directory; do
    version=$("$directory/rustc" --version 2>/dev/null | cut -d ' ' -f 2) || continue
    if printf '%s\n' "$oldest" "$version" | sort --version-sort --check=quiet; then
      if [[ $(command -v rustc) != "$directory/rustc" ]] || ! have cargo; then prepend_path "$directory"; fi
      return 0
    fi
    found=${found:-$version}
  done < <(rust_directories)
  add_rust_problem "$oldest" "$found"
}

rust_directories() {
  local home sysroot
  if command -v cargo >/dev/null && command -v rustc >/dev/null; then dirname "$(command -v rustc)"; fi
  # A shell opened before rustup was installed lacks this directory.
  echo "${CARGO_HOME:-$HOME/.cargo}/bin"
  # sudo resets PATH and HOME. The toolchain's own directory needs no rustup, which would write to the user's home.
  [[ -n ${SUDO_USER:-} ]] || return 0
  home=$(getent passwd "$SUDO_USER" | cut -d : -f 6)
  if sysroot=$(RUSTUP_HOME=$home/.rustup "$home/.cargo/bin/rustc" --print sysroot 2>/dev/null); then echo "$sysroot/bin"; fi
}

add_rust_problem() { # OLDEST_VERSION FOUND_VERSION
  local problem="Rust $1 or later is missing"
  [[ -z $2 ]] || problem="Rust $2 is older than $1"
  if [[ -n ${SUDO_USER:-} ]]; then
    # shellcheck disable=SC2016 # The user's shell expands it.
    add_problem "$problem. Install it as $SUDO_USER from https://rustup.rs, or pass on the one that you have:" \
      'sudo env "PATH=$(rustc --print sysroot)/bin:$PATH" ./dev ...'
  elif have rustup; then
    add_problem "$problem:" "rustup update stable && rustup default stable"
  else
    add_problem "$problem. Install it from https://rustup.rs:" "curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh"
  fi
}

# Only for lint.
require_rust_component() { # COMPONENT CARGO_SUBCOMMAND
  ! cargo "$2" --version >/dev/null 2>&1 || return 0
  have rustup || fail "this Rust toolchain has no $1; install it and try again"
  say "installing $1"
  rustup component add "$1"
}
