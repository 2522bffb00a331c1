#!/bin/sh
# Stands in front of rustc for the crates of this workspace alone (RUSTC_WORKSPACE_WRAPPER): they tell libFuzzer which ways an
# input takes, and all other crates stay as they were built.
case "$CARGO_CRATE_NAME" in
  '' | build_script_*) exec "$@" ;;
esac
exec "$@" --cfg fuzzing -Coverflow-checks -Cpasses=sancov-module \
  -Cllvm-args=-sanitizer-coverage-level=3 \
  -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
  -Cllvm-args=-sanitizer-coverage-pc-table \
  -Cllvm-args=-sanitizer-coverage-trace-compares
