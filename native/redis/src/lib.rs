//! Executes Redis data commands, whether they are sent alone, within MULTI/EXEC or from a script.
//!
//! ```text
//! run                         the entry point
//! ├── script                  EVAL: the calls available to a script, and its result
//! │   └── lua                 the deterministic interpreter
//! └── commands                passes a command to its family, in the selected database
//!     └── strings, lists, …   the commands' implementations, one file per family
//!         └── collection      the trees in which hashes, lists, sets and streams are stored
//! ```
//! `proto/redis-commands.txt` lists the commands. `generated` has an enum for each of its families,
//! whose variants hold the arguments.
//!
//! A command accesses data through `KeyAccess` and produces a `Reply`. This crate uses no
//! connections, RocksDB, clocks or randomness. `store/redis/execution.rs` implements `KeyAccess`,
//! and `ts/redis/listener` handles client connections.

mod arguments;
mod assertions;
mod bitmaps;
mod collection;
mod commands;
mod database;
mod error;
mod expiry;
mod generated;
mod glob;
mod hashes;
mod hyperloglog;
mod keys;
mod keyspace;
mod listing;
mod lists;
mod lua;
mod member_commands;
mod members;
mod number;
mod reply;
mod request;
mod run;
mod score_index;
mod script;
mod set_algebra;
mod sets;
mod sort;
mod sorted_sets;
mod stored_script;
mod streams;
mod strings;
mod value_type;

pub use arguments::{KEY_BYTES_MAX, SCRIPT_BYTES_MAX, VALUE_BYTES_MAX};
pub use assertions::has_debug_assertions;
pub use collection::{
    MALFORMED, PAGE_BYTES_MAX, child_pages, next_page, page_bytes, root_children,
};
pub use database::guess_stored_keys;
use error::command_error;
pub use error::{
    Abort, BUDGET_EXCEEDED, MEMORY_EXCEEDED, RedisError, RedisResult, over_budget_message,
};
pub use generated::{Event, Spec};
pub use lua::COMPILED_BYTES_MAX;
pub use number::parse_number;
pub use reply::Reply;
pub use request::{Entry, KeyAccess, ReplyWindow, Request};
pub use run::{command_spec, run};
pub use stored_script::{ScriptDigest, StoredScript, script_digest};
pub use value_type::ValueType;

/// The private decoders that `native/fuzz` tests.
#[doc(hidden)]
pub mod internals {
    pub use super::glob::{literal_prefix, matches};
    pub use super::lua::{Value, call_library};
}
