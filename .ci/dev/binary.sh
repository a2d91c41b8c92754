# The whisp binary in the clone's target directory.

# Cargo unifies the features of dev-dependencies only if a test or an example is built. With this small example, the
# dependencies are the ones that the tests use, and are compiled once.
like_tests=(--workspace --locked --example contract-server)

# Leaves an optimized build at target/PROFILE/whisp, whatever CARGO_TARGET_DIR is.
build_binary() { # PROFILE [CARGO_ARGUMENT...]
  prepare_build
  say "building the $1 binary"
  ( # The subshell releases the lock before any node starts.
    lock_shared_target
    run_cargo build --profile "$1" --locked -p whisp --bin whisp "${@:2}" 9>&-
    copy_binary "$1"
  )
}

# True if the arguments select the program under test, so that the release build is not needed.
names_binary() { # ARGS...
  [[ " $* " =~ \ --whisp[\ =] ]]
}

# Leaves the binary of the tests at target/debug/whisp.
build_development_binary() {
  prepare_build
  say "building the development binary"
  (
    use_shared_target
    run_cargo build "${like_tests[@]}" --bin whisp 9>&-
    copy_binary debug
  )
}

copy_binary() { # DIRECTORY_OF_PROFILE
  local binary=target/$1/whisp built=${CARGO_TARGET_DIR:-target}/$1/whisp
  if [[ ! $built -ef $binary ]]; then
    install -D "$built" "$binary.new"
    mv "$binary.new" "$binary"
  fi
  say "built $root/$binary"
}
