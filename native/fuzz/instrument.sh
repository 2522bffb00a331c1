#!/bin/sh
# A RUSTC_WORKSPACE_WRAPPER that adds libFuzzer's coverage instrumentation to the crates of this workspace. Dependencies
# are not instrumented, so they do not have to be rebuilt.
case "$CARGO_CRATE_NAME" in
  '' | build_script_*) exec "$@" ;;
esac
exec "$@" --cfg fuzzing -Coverflow-checks -Cpasses=sancov-module \
  -Cllvm-args=-sanitizer-coverage-level=3 \
  -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
  -Cllvm-args=-sanitizer-coverage-pc-table \
  -Cllvm-args=-sanitizer-coverage-trace-compares
