//! Executes Redis data commands, whether they are sent alone, within MULTI/EXEC or from a script.
//!
//! ```text
//! run                         the entry point
//! ├── script                  EVAL: the calls available to a script, and its result
//! │   └── lua                 the deterministic interpreter
//! └── commands                dispatch by name; `arguments` parses the arguments
//!     └── strings, expiry     the commands' implementations, one file per family
//! ```
//! A command accesses data through `KeyAccess` and produces a `Reply`. This crate uses no
//! connections, RocksDB, clocks or randomness. `store/apply/redis.rs` implements `KeyAccess`, and
//! `ts/server/redis` handles client connections.

mod arguments;
mod commands;
mod error;
mod expiry;
mod glob;
mod lua;
mod number;
mod reply;
mod request;
mod run;
mod script;
mod stored_script;
mod strings;

pub use arguments::{KEY_BYTES_MAX, SCRIPT_BYTES_MAX, VALUE_BYTES_MAX};
use error::command_error;
pub use error::{BUDGET_EXCEEDED, RedisError, RedisResult};
pub use number::parse_number;
pub use reply::Reply;
pub use request::{Entry, Event, KeyAccess, Request};
pub use run::run;
pub use stored_script::{ScriptDigest, StoredScript, script_digest};

/// The private decoders that `native/fuzz` tests.
#[doc(hidden)]
pub mod internals {
    pub use super::glob::{literal_prefix, matches};
    pub use super::lua::{Value, call_library};
}
