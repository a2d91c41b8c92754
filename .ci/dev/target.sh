# The Cargo target directory that clones share, so that a fresh clone reuses compiled dependencies.

shared_target=$cache/target
max_target_mib=16384

# Selects the shared directory, unless the caller chose another.
use_shared_target() {
  export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$shared_target}
  lock_shared_target
}

# Also true after `eval "$(./dev env)"`.
target_is_shared() { [[ $(realpath -m "${CARGO_TARGET_DIR:-target}") == "$(realpath -m "$shared_target")" ]]; }

target_belongs_to_clone() { [[ $(cat "$shared_target/clone" 2>/dev/null) == "$root" ]]; }

# The lock is held until exit: another clone's build would replace the binaries that tests start.
lock_shared_target() {
  target_is_shared || return 0
  acquire_lock "$shared_target.lock"
  mkdir -p "$shared_target"
  prune_target
  target_belongs_to_clone || invalidate_workspace_crates
}

# Cargo compares modification times, so it would consider another clone's newer artifacts up to date.
invalidate_workspace_crates() {
  local crates
  crates=$(cargo tree --locked --quiet --workspace --depth 0 --prefix none -f '{p}' | awk 'NF { print $1 }' | paste -sd '|')
  find -H "$shared_target" -regextype posix-extended -regex ".*/\.fingerprint/($crates)-[0-9a-f]{16}" -prune -exec rm -r {} +
  echo "$root" >"$shared_target/clone"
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
