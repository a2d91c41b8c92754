# Builds and runs the libFuzzer programs in fuzz/targets.

default_fuzz_seconds=60
mapfile -t fuzz_targets < <(basename -s .rs fuzz/targets/*.rs)

fuzz_phases() { # SECONDS
  local earlier_failures=$failed_phases
  phase "fuzz build" build_fuzz_targets
  if ((failed_phases == earlier_failures)); then phase fuzz run_fuzz_targets "$1"; fi
}

# Only workspace crates are instrumented, with the generic code that they instantiate, so dependencies are reused.
build_fuzz_targets() {
  # Cargo keys artifacts by the wrapper's path, which must therefore depend on its content and not on the clone.
  local wrapper
  wrapper=$cache/tools/fuzz-rustc-$(digest <.ci/dev/fuzz-rustc.sh)
  install -DC .ci/dev/fuzz-rustc.sh "$wrapper"
  RUSTC_WORKSPACE_WRAPPER=$wrapper CARGO_INCREMENTAL=0 run_cargo build --workspace --locked "${fuzz_targets[@]/#/--bin=}"
}

# Each target starts from fuzz/seeds/TARGET and the corpus that earlier runs left in $cache/fuzz/TARGET.
run_fuzz_targets() ( # SECONDS
  declare -A pids=()
  status=0
  # The archive target creates files for every input, which is much faster in memory.
  workdir=$(mktemp -d -p /dev/shm 2>/dev/null || mktemp -d)
  trap 'kill "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$workdir"' EXIT
  say "fuzzing for $1 s: ${fuzz_targets[*]}"
  for target in "${fuzz_targets[@]}"; do
    mkdir -p "$cache/fuzz/$target" "$workdir/$target"
    corpora=("$cache/fuzz/$target")
    [[ ! -d fuzz/seeds/$target ]] || corpora+=("fuzz/seeds/$target")
    TMPDIR=$workdir/$target "$CARGO_TARGET_DIR/debug/$target" -max_total_time="$1" -timeout=60 -print_final_stats=1 \
      -artifact_prefix="$cache/fuzz/$target-" "${corpora[@]}" >"$workdir/$target.log" 2>&1 &
    pids[$target]=$!
  done
  for target in "${fuzz_targets[@]}"; do
    await_fuzz_target "$target" "${pids[$target]}" "$workdir/$target.log" || status=1
    unset "pids[$target]"
  done
  exit "$status"
)

await_fuzz_target() { # TARGET PID LOG
  local edges
  if ! wait "$2"; then
    grep -aA 20 -e panicked -e 'ERROR: libFuzzer' "$3" || tail -n 30 "$3"
    echo "fuzz $1 failed; to reproduce: $CARGO_TARGET_DIR/debug/$1 $(sed -n 's/.*Test unit written to //p' "$3")"
    return 1
  fi
  if ! edges=$(grep -aoP 'DONE +cov: \K\d+' "$3"); then
    echo "fuzz $1 failed: no coverage was recorded, so the program is not instrumented"
    return 1
  fi
  echo "fuzz $1: $(sed -n 's/^stat::number_of_executed_units: *//p' "$3") inputs, $edges edges covered, no failure"
}
