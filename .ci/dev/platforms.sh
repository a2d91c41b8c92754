# Builds and checks for other systems and processors.

windows_target=x86_64-pc-windows-gnu
client_only=(--locked -p whisp --bin whisp --no-default-features)

require_rust_target() { # TARGET
  [[ ! -d $(rustc --print target-libdir --target "$1") ]] || return 0
  have rustup || fail "this Rust toolchain has no standard library for $1; install it and try again"
  say "installing Rust's standard library for $1"
  rustup target add "$1"
}

client_file_name() { # TARGET
  if [[ $1 == "$windows_target" ]]; then echo whisp.exe; else echo whisp; fi
}

build_client() { # TARGET PROFILE
  case $1 in
    "$windows_target") require_packages gcc-mingw-w64-x86-64-win32 ;;
    "$(uname -m)-unknown-linux-musl") require_packages musl-tools ;;
    *) fail "this machine cannot link for $1; build the client on that system, and pass it with --binary" ;;
  esac
  require_rust_target "$1"
  run_cargo build "${client_only[@]}" --target "$1" --profile "$2"
}

# Prints where `build_client_for_wine` leaves the program.
client_for_wine() { realpath -m "$CARGO_TARGET_DIR/$windows_target/debug/whisp.exe"; }

build_client_for_wine() {
  require_packages wine wine64
  build_client "$windows_target" dev
  x86_64-w64-mingw32-gcc -Wall -Wextra -Werror -shared .ci/dev/wine_prng.c \
    -o "$(dirname "$(client_for_wine)")/bcryptprimitives.dll"
}

platform_phases() {
  phase "Windows client" lint_for_target "$windows_target" "${client_only[@]}"
  phase "macOS client" lint_for_target aarch64-apple-darwin "${client_only[@]}"
  phase "arm64 workspace" lint_for_target aarch64-unknown-linux-gnu --locked --workspace --all-targets
}

# Clippy links nothing, so it needs no C compiler for the target. The build scripts that only compile C are skipped, and
# those of OpenSSL, RocksDB, libFuzzer and tree-sitter use this machine's compilers and headers.
lint_for_target() { # TARGET CARGO_ARGUMENT...
  local library ring skipped=()
  require_rust_component clippy clippy
  require_rust_target "$1"
  ring=$(cargo pkgid --locked ring)
  ring=${ring##*@}
  for library in bzip2 lz4 mimalloc rdkafka "ring_core_${ring//./_}_" z zstd; do
    skipped+=(--config "target.$1.$library.rustc-link-lib=[]")
  done
  export "CC_${1//-/_}=gcc" "CXX_${1//-/_}=g++"
  export "PKG_CONFIG_ALLOW_CROSS_${1//-/_}=1" "BINDGEN_EXTRA_CLANG_ARGS_${1//-/_}=-ffreestanding"
  # gcc refuses the options that the crate cc passes for macOS.
  [[ $1 != *-apple-* ]] || local -x CRATE_CC_NO_DEFAULTS=1
  run_cargo clippy "${@:2}" --target "$1" "${skipped[@]}" -- -D warnings
}
