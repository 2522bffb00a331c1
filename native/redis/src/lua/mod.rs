//! A deterministic Lua 5.1 sandbox for the replicated state machine. Start reading at `sandbox.rs`.
//! `prelude.lua` sets up the environment that scripts see.
//!
//! SAFETY: a script behaves identically on every replica.
//! Claim:   a script's result, its writes and the point at which it is aborted depend only on its
//!          source, its arguments and what `KeyAccess` provides: the stored keys, the cost budget,
//!          and the replicated time and random seeds.
//! Why:     the whole interpreter lives in one arena, which is reset to the same bytes before each
//!          script, so earlier scripts leave no trace. Lua hashes objects by the lower 32 bits of
//!          their addresses, which equal their offsets in the arena. No function exposes an
//!          address, the wall clock or true randomness. Work is counted (`meter.h`), never timed.
//!          `portable.h` replaces what C leaves to the platform.
//! Assumes: all replicas have the same Lua version, prelude and costs, so a change to any of them
//!          needs a new feature level. The C library parses and prints finite numbers with correct
//!          rounding, as glibc, musl and that of macOS do.
//! Tested:  test/integration/redis/scripts.test.ts
//!
//! Lua's hash functions cannot be keyed, because they determine the order in which a script sees a
//! table. Instead, the meter charges each step along a hash chain, so colliding strings or numbers
//! only use up the script's budget.

mod arena;
mod format;
mod json;
mod library;
mod meter;
mod msgpack;
mod patterns;
mod sandbox;
mod structs;
mod value;

use super::{RedisError, RedisResult};
pub use library::{call_library, sha1};
pub use sandbox::{
    COMPILED_BYTES_MAX, CompileHost, ScriptDigest, check_compiles, is_cached, run, startup_cost,
};
pub(crate) use value::script_error;
pub use value::{ScriptHost, VALUE_COST, Value, array_items};
