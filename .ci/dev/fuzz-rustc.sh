#!/bin/sh
# RUSTC_WORKSPACE_WRAPPER that adds libFuzzer's coverage instrumentation. Usage: fuzz-rustc.sh RUSTC ARGUMENT...

# Build scripts and procedural macros do not link libFuzzer, which defines the coverage callbacks.
case "$*" in
  *'--crate-name build_script_'* | *'--crate-type proc-macro'*) exec "$@" ;;
esac
exec "$@" --cfg fuzzing -C passes=sancov-module \
  -C llvm-args=-sanitizer-coverage-level=4 \
  -C llvm-args=-sanitizer-coverage-inline-8bit-counters \
  -C llvm-args=-sanitizer-coverage-pc-table \
  -C llvm-args=-sanitizer-coverage-trace-compares \
  -C llvm-args=-sanitizer-coverage-stack-depth
