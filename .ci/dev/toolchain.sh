# Provides what compiling and running a node need: packages, Rust, crates and RocksDB.

build_packages=(g++ make pkg-config libclang-dev libssl-dev zlib1g-dev curl ca-certificates iptables iproute2 python3 rsync)

# For a command that is about to compile.
prepare_build() { # [PACKAGE...]
  start_build_setup "$@"
  finish_build_setup
}

# Checks the host, and starts to download crates and packages. Each PACKAGE is installed when this returns.
start_build_setup() { # [PACKAGE...]
  check_writable "$cache" "$root/target"
  check_toolchain "$@"
  start_job crates cargo fetch --locked --quiet --target "$(rustc --print host-tuple)"
  # Downloading RocksDB needs the first two.
  if has_packages g++ python3-venv "$@"; then
    start_job packages install_toolchain
  else
    install_toolchain "$@"
  fi
}

finish_build_setup() {
  use_rocksdb
  await_build_downloads
}

await_build_downloads() {
  await_job packages || exit 1 # It has named the packages.
  await_job crates || fail "cannot download the crates in Cargo.lock"
}

# For a command that may not compile: installs only packages.
require_toolchain() { # [PACKAGE...]
  check_toolchain "$@"
  install_toolchain "$@"
}

# Also reports what the caller's earlier checks have found.
check_toolchain() { # [PACKAGE...]
  check_packages "${build_packages[@]}" "$@"
  check_nodejs
  check_rust
  stop_if_host_problems
}

install_toolchain() { # [PACKAGE...]
  local packages=("${build_packages[@]}" nodejs npm "$@")
  if has_packages "${packages[@]}"; then return 0; fi
  require_packages "${packages[@]}" "${prebuilt_rocksdb_packages[@]}"
}
