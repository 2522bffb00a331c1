//! Code generated from `proto/` by `npm run proto`.

#[allow(warnings, clippy::all, clippy::undocumented_unsafe_blocks)]
#[rustfmt::skip]
pub mod command;
#[rustfmt::skip]
pub mod command_kinds;
