//! What a command can access: the stored keys, and the request's time and cost budget.

use std::ops::Range;

use super::arguments::validate_key_value;
use super::{Event, RedisError, RedisResult, Reply, Spec, ValueType};

/// Selects one part of a reply that lists the items of a collection.
#[derive(Clone, Copy)]
pub struct ReplyWindow {
    /// The number of items in the earlier parts.
    pub first_item: usize,
    /// The part ends with the item that reaches this size.
    pub bytes: usize,
}

/// A key's value and metadata (not a Raft log entry).
pub struct Entry {
    pub value_type: ValueType,
    /// A string, or the header of a collection.
    pub value: Vec<u8>,
    /// The revision of the command that last wrote the value.
    pub revision: u64,
    /// The expiry time in TTL time, or `None` if the key has no TTL.
    pub expires: Option<u64>,
}

/// What the store provides to a request: the keys and their pages, replicated time and randomness,
/// and the cost budget. The `Event` of a write selects its keyspace notification.
pub trait KeyAccess {
    /// Called before each command, also within a script.
    fn begin_command(&mut self, _spec: &Spec) {}
    /// Called after FLUSHDB or FLUSHALL has deleted all keys.
    fn on_flush(&mut self) {}
    /// Makes a command that lists a collection reply with `Reply::Part`. Must be `None` in a script.
    fn reply_window(&self) -> Option<ReplyWindow> {
        None
    }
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
    fn put_collection(
        &mut self,
        key: &[u8],
        value_type: ValueType,
        header: &[u8],
        expires: Option<u64>,
        event: Event,
    ) -> RedisResult<()>;
    /// Returns a page of the collection at `key`, whose header the command must have read or be
    /// about to write. An absent page is empty.
    fn page(&mut self, key: &[u8], number: u64) -> RedisResult<&[u8]>;
    fn put_page(&mut self, key: &[u8], number: u64, bytes: &[u8]) -> RedisResult<()>;
    /// Replaces a part of a page that the command has read.
    fn splice_page(
        &mut self,
        key: &[u8],
        number: u64,
        range: Range<usize>,
        bytes: &[u8],
    ) -> RedisResult<()>;
    fn delete_page(&mut self, key: &[u8], number: u64) -> RedisResult<()> {
        self.put_page(key, number, &[])
    }
    /// Returns a number for `math.random` and commands such as SPOP. It is the same on all
    /// replicas, and differs between all calls of all requests. It need not look random.
    fn random_seed(&mut self) -> u64;
    /// Returns the Unix time in microseconds for TIME. It is the same on all replicas, and
    /// increases with each call, also from one request to the next.
    fn next_time_us(&mut self) -> RedisResult<u64>;
    /// Asks the store to notice when `key`, which is absent, is created. Only WATCH needs this.
    fn watch_absent(&mut self, _key: &[u8]) -> RedisResult<()> {
        Ok(())
    }
    /// Returns the revision since which `key` has been absent, if `watch_absent` has made it known.
    fn absent_since(&self, _key: &[u8]) -> Option<u64> {
        None
    }
    /// Deletes a key, which must exist.
    fn delete(&mut self, key: &[u8], event: Event) -> RedisResult<()>;
    /// Sets or clears the expiry time of a key, which must exist.
    fn set_expiry(&mut self, key: &[u8], expires: Option<u64>, event: Event) -> RedisResult<()>;
    fn publish(&mut self, channel: &[u8], message: &[u8]) -> RedisResult<()>;
    /// Charges `cost` to the request's budget, a deterministic limit on its work. One unit
    /// corresponds to copying one byte. Fails with `BUDGET_EXCEEDED` once the budget is spent.
    /// The cost also counts as memory until `release_temporary`, and may cause `MEMORY_EXCEEDED`.
    fn charge(&mut self, cost: usize) -> RedisResult<()>;
    /// Like `charge`, for work whose memory is freed at once or has a limit of its own.
    fn charge_time(&mut self, cost: usize) -> RedisResult<()> {
        self.charge(cost)
    }
    /// Called when the data that commands and library calls have built so far has been dropped.
    fn release_temporary(&mut self) {}
}

/// The context in which one client request executes.
pub struct Request<'k> {
    /// The stored data and the request's cost budget.
    pub keys: &'k mut dyn KeyAccess,
    /// The Unix time at which a node received the request, by the cluster's clocks. It is part of
    /// the log entry, so all replicas use the same value for stream IDs and absolute expiry times.
    pub received_at_ms: i64,
    /// Selects the shape of some replies. In a script, it follows `redis.setresp`.
    pub resp3: bool,
    /// The database that SELECT has chosen. A request starts in database 0.
    pub database: u8,
}

/// Returns a stored key's value as a bulk string, or null if the key does not exist.
pub(super) fn value_or_null(entry: Option<Entry>) -> Reply {
    entry.map_or(Reply::Null, |entry| Reply::Bulk(entry.value))
}

impl Request<'_> {
    /// Returns the key's WATCH stamp, which changes whenever its value is written or its expiry
    /// time changes. An absent key has a stamp only while the store watches it.
    ///
    /// ```text
    /// | revision u64 | expiry time u64 | absent since revision u64 |    zero if not applicable
    /// ```
    pub fn watch_stamp(&mut self, key: &[u8]) -> RedisResult<Option<Vec<u8>>> {
        let entry = self.keys.get(key)?;
        // Expiry times are relative to a shard's own clock. Convert to the clock of the key's
        // shard, so that the stamp is the same even if another shard executes the request, as in a
        // cross-shard transaction.
        let shard_time = |expires| self.keys.to_shard_time(key, expires);
        let fields = match entry {
            Some(entry) => Some([entry.revision, entry.expires.map_or(0, shard_time), 0]),
            None => self.keys.absent_since(key).map(|since| [0, 0, since]),
        };
        Ok(fields.map(|fields| fields.map(u64::to_le_bytes).concat()))
    }

    /// Starts to watch a key. Returns its stamp, or null if it is absent and in another shard.
    pub(super) fn watch(&mut self, key: &[u8]) -> RedisResult {
        if self.keys.get(key)?.is_none() {
            self.keys.watch_absent(key)?;
        }
        self.watch_stamp(key).map(Reply::bulk_or_null)
    }

    /// Reads a key, and fails with WRONGTYPE if it has another type.
    pub(super) fn get_of_type(
        &mut self,
        key: &[u8],
        value_type: ValueType,
    ) -> RedisResult<Option<Entry>> {
        match self.keys.get(key)? {
            Some(entry) if entry.value_type != value_type => Err(RedisError::Error(
                "WRONGTYPE Operation against a key holding the wrong kind of value".into(),
            )),
            entry => Ok(entry),
        }
    }

    pub(super) fn get_string(&mut self, key: &[u8]) -> RedisResult<Option<Entry>> {
        self.get_of_type(key, ValueType::String)
    }

    /// Validates the key and the value's size, and then writes them.
    pub(super) fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        expires: Option<u64>,
        event: Event,
    ) -> RedisResult<()> {
        validate_key_value(key, value.len())?;
        self.keys.put(key, value, expires, event)
    }
}
