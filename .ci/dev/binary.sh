# The optimized whisp binary.

# Leaves it at target/PROFILE/whisp, whatever CARGO_TARGET_DIR is.
build_binary() { # PROFILE
  local binary=target/$1/whisp built=${CARGO_TARGET_DIR:-target}/$1/whisp
  require_toolchain
  use_rocksdb
  say "building the $1 binary"
  ( # The subshell releases the lock before any node starts.
    lock_shared_target
    cargo build --profile "$1" --locked -p whisp --bin whisp 9>&-
    if [[ ! $built -ef $binary ]]; then
      install -D "$built" "$binary.new"
      mv "$binary.new" "$binary"
    fi
  )
  say "built $root/$binary"
}
