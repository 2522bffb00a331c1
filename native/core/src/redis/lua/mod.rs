//! Lua 5.1, made fit for a state machine. Start at `sandbox.rs`; `prelude.lua` makes what a script sees.
//!
//! SAFETY: a script does the same on every replica.
//! Claim:   its result, its writes and the point at which it is ended follow from its source, its input and the keys.
//! Why:     the whole interpreter lives in one arena, which is set back to the same bytes before each script: nothing is left
//!          of earlier ones. Lua orders tables by the lower 32 bits of addresses, and these are offsets in the arena. No
//!          function tells an address, the time, or a random number. Work is counted (`meter.h`), never timed.
//! Rests:   all replicas have the same Lua, prelude and costs: a change to them needs a new feature level. Their C libraries agree
//!          on `^` and on how numbers are printed (docs/redis.md).
//! Checked: test/redis/scripts.test.ts

mod arena;
mod json;
mod library;
mod meter;
mod patterns;
mod sandbox;
mod value;

use super::{Done, Fault};
pub(super) use library::{library, sha1};
pub(super) use sandbox::{check, cost_of_start, run};
pub(super) use value::{VALUE_COST, Value, items};

/// What is outside of the interpreter.
pub(super) trait Host {
    /// See `Keys::spend`.
    fn spend(&mut self, bytes: usize) -> Done<()>;
    /// The prelude's `host(name, …)`. `Fault::Error` is raised in the script; `Fault::Abort` ends it.
    fn call(&mut self, name: &[u8], args: &[Value<'_>]) -> Done<Vec<Value<'static>>>;
}

pub(super) fn fail<T>(why: impl Into<String>) -> Done<T> {
    Err(Fault::Error(why.into()))
}
