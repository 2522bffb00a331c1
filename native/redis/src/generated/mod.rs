//! Code generated from `proto/redis-*.txt` by `npm run proto`.

#[allow(unreachable_patterns, clippy::all)]
#[rustfmt::skip]
mod commands;
#[rustfmt::skip]
mod events;

pub use commands::*;
pub use events::Event;
