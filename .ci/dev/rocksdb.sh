# Selects the RocksDB library: the caller's, the prebuilt one, or a source build.

# The prebuilt package has the same headers as this version of librocksdb-sys.
prebuilt_rocksdb_crate=0.19.0+11.8.1

# Exports ROCKSDB_LIB_DIR, a directory that contains librocksdb.a.
use_rocksdb() {
  if [[ ${WHISP_ROCKSDB:-} == source ]]; then
    use_source_rocksdb
  elif [[ -z ${ROCKSDB_LIB_DIR:-} ]]; then
    use_prebuilt_rocksdb
  fi
  export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
}

use_prebuilt_rocksdb() {
  local crate prebuilt
  crate=$(sed -n '/^name = "librocksdb-sys"$/ { n; s/^version = "\(.*\)"$/\1/p }' Cargo.lock)
  prebuilt=$cache/rocksdb/prebuilt-$({ conda_pin rocksdb && conda_pin libstdcxx-devel_linux-64 && g++ -dumpfullversion; } | digest)
  if ! conda_supports_host; then
    fall_back_to_source "there is no prebuilt package for $(uname -m)"
  elif [[ $crate != "$prebuilt_rocksdb_crate" ]]; then
    fall_back_to_source "the prebuilt package is for librocksdb-sys $prebuilt_rocksdb_crate, but Cargo.lock has $crate"
  elif [[ -e $prebuilt.failed && -s $(source_rocksdb_directory)/librocksdb.a ]]; then
    fall_back_to_source "the prebuilt package failed to install earlier (to try again, remove $prebuilt.failed)"
  elif install_once "$prebuilt" librocksdb.a rocksdb-prebuilt; then
    rm -f "$prebuilt.failed"
    ROCKSDB_LIB_DIR=$prebuilt
  else
    touch "$prebuilt.failed"
    fall_back_to_source "the prebuilt package failed to install, with the error above"
  fi
}

fall_back_to_source() { # REASON
  say "using RocksDB built from source: $1"
  use_source_rocksdb
}

use_source_rocksdb() {
  await_build_downloads
  ROCKSDB_LIB_DIR=$(source_rocksdb_directory)
  install_once "$ROCKSDB_LIB_DIR" librocksdb.a rocksdb-source
}

# The cache key is the crate's version and features, the compiler and the architecture.
source_rocksdb_directory() {
  local crate tree=(cargo tree --locked --quiet -i librocksdb-sys --depth 0 -f '{p} {f}')
  if ! crate=$("${tree[@]}" --offline 2>/dev/null); then
    say "fetching the crates in Cargo.lock"
    crate=$("${tree[@]}")
  fi
  echo "$cache/rocksdb/$(tr ' ,' '__' <<<"${crate#librocksdb-sys v}")-g++$(g++ -dumpfullversion)-$(uname -m)$(rocksdb_cpu_features)"
}

# Without these instructions, checksums take a tenth of a write's CPU time. `Store::open` checks that the CPU has them.
rocksdb_cpu_features() {
  [[ $(uname -m) != x86_64 ]] || echo +sse4.2,+pclmulqdq
}

# Links and runs a small program against the library.
check_rocksdb() { # SCRATCH_DIRECTORY LIBRARY LZ4_OBJECT...
  g++ -o "$1/check" "$root/.ci/dev/rocksdb_check.cc" "${@:2}" -lpthread -ldl || fail "RocksDB link check: linking failed"
  "$1/check" "$1/check-db" || fail "RocksDB link check: the test program failed"
}
