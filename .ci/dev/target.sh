# The Cargo target directory that clones share, so that a new clone compiles only what it has changed.
#
# Cargo compares modification times, and compiles paths into its output. Builds in the shared directory therefore use one
# copy of the sources, in which a file is rewritten only when its content differs.

shared_target=$cache/target
shared_sources=$cache/sources
max_target_mib=16384
# What builds and tests read.
source_paths=(.cargo .ci .config Cargo.lock Cargo.toml LICENSE README.md clippy.toml dev
  benches cluster-tests deploy docs examples fuzz node protocol raft-store)

# Selects the shared directory, unless the caller chose another.
use_shared_target() {
  export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$shared_target}
  lock_shared_target
}

target_is_shared() { [[ $(realpath -m "${CARGO_TARGET_DIR:-target}") == "$(realpath -m "$shared_target")" ]]; }

# The lock is held until exit: another clone would replace the binaries and the files that tests use.
lock_shared_target() {
  target_is_shared || return 0
  acquire_lock "$shared_target.lock"
  mkdir -p "$shared_target"
  prune_target
  copy_sources
}

# Runs a Cargo command that compiles, in the sources that belong to the target directory.
run_cargo() { # ARGUMENT...
  local settings=()
  # Huge pages save rustc (jemalloc) and the C compiler (glibc) most of their page faults. Tests must not inherit them.
  if [[ $1 != nextest && $1 != bench ]]; then
    settings=("MALLOC_CONF=${MALLOC_CONF-thp:always,metadata_thp:always}" "GLIBC_TUNABLES=${GLIBC_TUNABLES-glibc.malloc.hugetlb=1}")
  fi
  if target_is_shared; then
    env -C "$shared_sources" CARGO_TARGET_DIR="$shared_target" "${settings[@]}" cargo "$@"
  else
    env "${settings[@]}" cargo "$@"
  fi
}

copy_sources() {
  mkdir -p "$shared_sources" "$root/target"
  # Without --times, a changed file is newer than every artifact, even if it is older in the clone.
  rsync --recursive --links --perms --checksum --delete --delete-excluded --exclude-from .gitignore \
    "${source_paths[@]}" "$shared_sources"
  # Test reports and packages stay in the clone.
  ln -sfnT "$root/target" "$shared_sources/target"
}

# Brings files that tests have rewritten into the clone.
copy_back() { # DIRECTORY
  target_is_shared || return 0
  rsync --recursive --checksum "$shared_sources/$1/" "$root/$1"
}

# Removes executables and incremental state first, and everything if that is not enough.
prune_target() {
  target_is_too_large || return 0
  say "pruning $shared_target, which exceeds $max_target_mib MiB"
  rm -rf "$shared_target"/*/incremental
  (cd "$shared_target" && find . -path '*/deps/*' -type f \( -perm -u+x ! -name '*.so' -o -name '*.dwo' \) -delete)
  ! target_is_too_large || rm -rf "${shared_target:?}"/*
}

target_is_too_large() { (($(du -sm "$shared_target/" 2>/dev/null | cut -f 1) > max_target_mib)); }
