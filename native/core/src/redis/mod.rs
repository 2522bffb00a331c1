//! Executes Redis data commands, whether they are sent alone, within MULTI/EXEC or from a script.
//!
//! ```text
//! commands                    dispatch by name; `arguments` parses the arguments
//! ├── strings, expiry, glob   the commands' implementations
//! └── script                  EVAL: the calls available to a script, and its result
//!     └── lua                 the deterministic interpreter
//! ```
//! A command accesses data through `KeyAccess` and produces a `Reply`. This module uses no
//! connections, RocksDB, clocks or randomness. `store/apply/redis.rs` implements `KeyAccess`, and
//! `ts/server/redis` handles client connections.
//!
//! May import: `command`.

mod arguments;
mod commands;
mod expiry;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod glob;
mod lua;
mod reply;
mod script;
mod strings;

pub(crate) use reply::Reply;

/// A key's value and metadata (not a Raft log entry).
pub(crate) struct Entry {
    pub value: Vec<u8>,
    /// The shard's command counter at the time the value was last written, like etcd's
    /// `mod_revision`.
    pub revision: u64,
    /// The expiry time in TTL time, a clock that the leader advances through the Raft log. `None`
    /// if the key has no TTL.
    pub expires: Option<u64>,
}

/// The cause of a key's change. It is recorded with the change, and
/// `ts/server/redis/keyspace-events.ts` maps it to a Redis keyspace notification. The value 1 is
/// skipped here: it is reserved for a key's expiry, which no Redis command causes.
#[derive(Clone, Copy)]
pub(crate) enum Event {
    /// A write that needs no special name: its notification is `set`, `del` or `expire`, depending
    /// on what changed.
    Plain = 0,
    /// A SET that also gives the key a TTL.
    SetExpiring = 2,
    IncrBy,
    IncrByFloat,
    Append,
    SetRange,
    RenameFrom,
    RenameTo,
    CopyTo,
    Persist,
}

pub(crate) enum RedisError {
    /// This command failed and changed nothing. A transaction continues, and a script may catch the
    /// error.
    Error(String),
    /// The whole request failed and must be rolled back.
    Abort(&'static str),
}

pub(crate) type RedisResult<T = Reply> = Result<T, RedisError>;

pub(crate) const BUDGET_EXCEEDED: RedisError = RedisError::Abort(
    "ERR the command, script or transaction needs too many instructions or too much memory; nothing was changed. Divide the work",
);

fn command_error<T>(message: impl std::fmt::Display) -> RedisResult<T> {
    Err(RedisError::Error(format!("ERR {message}")))
}

/// A request's access to the stored keys.
pub(crate) trait KeyAccess {
    /// Returns the current TTL time.
    fn now(&self) -> u64;
    /// Converts `time` from the TTL time of the executing shard to that of the shard that owns
    /// `key`. Each shard has its own TTL time. The two shards differ only in a cross-shard
    /// transaction, so by default `time` is returned unchanged.
    fn to_shard_time(&self, _key: &[u8], time: u64) -> u64 {
        time
    }
    fn get(&mut self, key: &[u8]) -> RedisResult<Option<Entry>>;
    /// Returns all keys that start with `prefix`, in order.
    fn list(&mut self, prefix: &[u8]) -> RedisResult<Vec<Vec<u8>>>;
    fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        expires: Option<u64>,
        event: Event,
    ) -> RedisResult<()>;
    /// Deletes a key, which must exist.
    fn delete(&mut self, key: &[u8], event: Event) -> RedisResult<()>;
    /// Sets or clears the expiry time of a key, which must exist.
    fn set_expiry(&mut self, key: &[u8], expires: Option<u64>, event: Event) -> RedisResult<()>;
    fn publish(&mut self, channel: &[u8], message: &[u8]) -> RedisResult<()>;
    /// Charges `cost` to the request's budget, a deterministic limit on its work. One unit
    /// corresponds to copying one byte. Fails with `BUDGET_EXCEEDED` once the budget is spent.
    fn charge(&mut self, cost: usize) -> RedisResult<()>;
}

/// The context in which one client request executes.
pub(crate) struct Request<'k> {
    /// The stored data and the request's cost budget.
    pub keys: &'k mut dyn KeyAccess,
    /// The Unix time at which a node received the request, by the cluster's clocks. It is part of
    /// the log entry, so all replicas use the same value for TIME and for absolute expiry times.
    pub received_at_ms: i64,
}
