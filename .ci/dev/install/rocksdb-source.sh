# Recipe: librocksdb.a compiled from the source in librocksdb-sys.

# Prints the number of compiled files at intervals, until standard input is closed.
report_progress() {
  local interval=60 ending=$'\n' count
  [[ ! -t 2 ]] || interval=2 ending=$'\r'
  while read -rt "$interval" || (($? > 128)); do
    # Directories can disappear during the search.
    count=$(find "$scratch" -path '*librocksdb-sys*/out/*.o' 2>/dev/null | wc -l) || true
    printf '    %d of about 345 files%s' "$count" "$ending" >&2
  done
  [[ ! -t 2 ]] || printf '\033[K' >&2
}

log=$cache/rocksdb/build.log
features=$(rocksdb_cpu_features)
say "compiling RocksDB once, 10 to 20 minutes on 2 cores (log: $log)"
# Debug information would make the library thirty times larger, and every test program links it.
if ! env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC CARGO_PROFILE_RELEASE_DEBUG=false \
  RUSTFLAGS="${features:+-C target-feature=$features}" \
  cargo build --release --locked -p librocksdb-sys --target-dir "$scratch/target" 2>"$log" | report_progress; then
  tail -n 30 "$log" >&2
  fail "RocksDB did not compile"
fi

mv "$scratch"/target/release/build/librocksdb-sys-*/out/librocksdb.a "$staging"
check_rocksdb "$scratch" "$staging/librocksdb.a" "$(find "$scratch" -name liblz4.a -print -quit)"
