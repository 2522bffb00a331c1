//! The numbered databases of SELECT. A key of database 0 is stored as it is, and a key of another
//! database gets a prefix. `ts/redis/proto/databases.ts` has the same mapping.

use std::ops::Range;

use super::arguments::{
    KEY_BYTES_MAX, SYNTAX_ERROR, integer, lowercase_name, take_argument, validate_key_value,
};
use super::collection::copy_value;
use super::generated::DatabaseCommand;
use super::keyspace::flush;
use super::{
    Entry, Event, KeyAccess, RedisError, RedisResult, Reply, ReplyWindow, Request, Spec, ValueType,
    command_error,
};

const DATABASE_COUNT: i64 = 16;
/// Database 0 does not list or flush the keys with this prefix.
const RESERVED_PREFIX: &str = "__redis_db:";
const SAME_KEY: &str = "source and destination objects are the same";

/// `request` must present the stored keys, and not those of one database.
pub(super) fn execute(request: &mut Request<'_>, command: DatabaseCommand<'_>) -> RedisResult {
    match command {
        DatabaseCommand::Select(index) => select(request, index),
        DatabaseCommand::Move(key, index) => move_key(request, key, index),
        DatabaseCommand::Copy(from, to, options) => copy(request, from, to, options),
        DatabaseCommand::Flushall(mode) => flush(request, mode),
    }
}

/// Calls `execute` with a request that presents only the keys of the selected database.
pub(super) fn with_selected_database(
    request: &mut Request<'_>,
    execute: impl FnOnce(&mut Request<'_>) -> RedisResult,
) -> RedisResult {
    let keys = &mut DatabaseView {
        prefix: prefix(request.database),
        stored: request.keys,
    };
    execute(&mut Request { keys, ..*request })
}

fn prefix(database: u8) -> Vec<u8> {
    match database {
        0 => Vec::new(),
        _ => format!("{RESERVED_PREFIX}{database}:").into(),
    }
}

/// An empty key stays empty, because it is invalid in every database.
fn stored_key(prefix: &[u8], key: &[u8]) -> Vec<u8> {
    match key {
        [] => Vec::new(),
        _ => [prefix, key].concat(),
    }
}

/// Guesses the stored keys that `commands` use, assuming that the first argument of each is a key.
/// Each command is given by its name and that argument.
pub fn guess_stored_keys<'c>(
    commands: impl Iterator<Item = (&'c [u8], &'c [u8])>,
) -> impl Iterator<Item = Vec<u8>> {
    let mut selected_prefix = Vec::new();
    commands.filter_map(move |(name, argument)| {
        if name == b"select" {
            selected_prefix = prefix(parse_database(argument).ok()?);
            return None;
        }
        (argument.len() <= KEY_BYTES_MAX).then(|| stored_key(&selected_prefix, argument))
    })
}

fn parse_database(index: &[u8]) -> RedisResult<u8> {
    match integer(index)? {
        database @ 0..DATABASE_COUNT => Ok(database as u8),
        _ => command_error("DB index is out of range"),
    }
}

/// An invalid index aborts the request. If only the command failed, a script that catches the error
/// would go on in the wrong database.
fn select(request: &mut Request<'_>, index: &[u8]) -> RedisResult {
    request.database = parse_database(index).or(Err(RedisError::Abort(
        "ERR DB index is out of range: the databases are 0 to 15; nothing was changed",
    )))?;
    Ok(Reply::ok())
}

fn move_key(request: &mut Request<'_>, key: &[u8], index: &[u8]) -> RedisResult {
    let databases = [request.database, parse_database(index)?];
    if databases[0] == databases[1] {
        return command_error(SAME_KEY);
    }
    let [from, to] = databases.map(|database| stored_key(&prefix(database), key));
    match request.keys.get(&from)? {
        Some(entry) if request.keys.get(&to)?.is_none() => {
            request.keys.delete(&from, Event::MoveFrom)?;
            copy_value(request, &entry, &from, &to, Event::MoveTo)?;
            Ok(Reply::Integer(1))
        }
        _ => Ok(Reply::Integer(0)),
    }
}

fn copy(request: &mut Request<'_>, from: &[u8], to: &[u8], mut options: &[&[u8]]) -> RedisResult {
    let mut overwrite = false;
    let mut target = request.database;
    while let Some(option) = options.split_off_first() {
        match &*lowercase_name(option) {
            "replace" => overwrite = true,
            "db" => target = parse_database(take_argument(&mut options)?)?,
            _ => return command_error(SYNTAX_ERROR),
        }
    }
    let from = stored_key(&prefix(request.database), from);
    let to = stored_key(&prefix(target), to);
    if from == to {
        return command_error(SAME_KEY);
    }
    match request.keys.get(&from)? {
        Some(entry) if overwrite || request.keys.get(&to)?.is_none() => {
            copy_value(request, &entry, &from, &to, Event::CopyTo)?;
            Ok(Reply::Integer(1))
        }
        _ => Ok(Reply::Integer(0)),
    }
}

/// Presents the keys of one database under the names that its clients use.
struct DatabaseView<'k> {
    stored: &'k mut dyn KeyAccess,
    prefix: Vec<u8>,
}

impl DatabaseView<'_> {
    fn key(&self, key: &[u8]) -> Vec<u8> {
        stored_key(&self.prefix, key)
    }

    /// The prefix can make a valid key too long.
    fn validated_key(&self, key: &[u8]) -> RedisResult<Vec<u8>> {
        let key = self.key(key);
        validate_key_value(&key, /* value_bytes */ 0).map(|()| key)
    }
}

// Every method must be forwarded: the trait's default would ignore an override in `stored`.
#[deny(clippy::missing_trait_methods)]
impl KeyAccess for DatabaseView<'_> {
    fn begin_command(&mut self, spec: &Spec) {
        self.stored.begin_command(spec);
    }

    fn on_flush(&mut self) {
        self.stored.on_flush();
    }

    fn release_temporary(&mut self) {
        self.stored.release_temporary();
    }

    fn reply_window(&self) -> Option<ReplyWindow> {
        self.stored.reply_window()
    }

    fn now(&self) -> u64 {
        self.stored.now()
    }

    fn random_seed(&mut self) -> u64 {
        self.stored.random_seed()
    }

    fn next_time_us(&mut self) -> RedisResult<u64> {
        self.stored.next_time_us()
    }

    fn watch_absent(&mut self, key: &[u8]) -> RedisResult<()> {
        self.stored.watch_absent(&self.key(key))
    }

    fn absent_since(&self, key: &[u8]) -> Option<u64> {
        self.stored.absent_since(&self.key(key))
    }

    fn to_shard_time(&self, key: &[u8], time: u64) -> u64 {
        self.stored.to_shard_time(&self.key(key), time)
    }

    fn get(&mut self, key: &[u8]) -> RedisResult<Option<Entry>> {
        self.stored.get(&self.key(key))
    }

    fn list(&mut self, prefix: &[u8]) -> RedisResult<Vec<Vec<u8>>> {
        let mut keys = self.stored.list(&[&self.prefix, prefix].concat())?;
        keys.retain_mut(|key| {
            key.drain(..self.prefix.len());
            let is_hidden = self.prefix.is_empty() && key.starts_with(RESERVED_PREFIX.as_bytes());
            !is_hidden && !key.is_empty()
        });
        Ok(keys)
    }

    fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        expires: Option<u64>,
        event: Event,
    ) -> RedisResult<()> {
        self.stored
            .put(&self.validated_key(key)?, value, expires, event)
    }

    fn put_collection(
        &mut self,
        key: &[u8],
        value_type: ValueType,
        header: &[u8],
        expires: Option<u64>,
        event: Event,
    ) -> RedisResult<()> {
        self.stored.put_collection(
            &self.validated_key(key)?,
            value_type,
            header,
            expires,
            event,
        )
    }

    fn page(&mut self, key: &[u8], number: u64) -> RedisResult<&[u8]> {
        self.stored.page(&self.key(key), number)
    }

    fn put_page(&mut self, key: &[u8], number: u64, bytes: &[u8]) -> RedisResult<()> {
        self.stored
            .put_page(&self.validated_key(key)?, number, bytes)
    }

    fn splice_page(
        &mut self,
        key: &[u8],
        number: u64,
        range: Range<usize>,
        bytes: &[u8],
    ) -> RedisResult<()> {
        self.stored
            .splice_page(&self.key(key), number, range, bytes)
    }

    fn delete_page(&mut self, key: &[u8], number: u64) -> RedisResult<()> {
        self.stored.delete_page(&self.key(key), number)
    }

    fn delete(&mut self, key: &[u8], event: Event) -> RedisResult<()> {
        self.stored.delete(&self.key(key), event)
    }

    fn set_expiry(&mut self, key: &[u8], expires: Option<u64>, event: Event) -> RedisResult<()> {
        self.stored.set_expiry(&self.key(key), expires, event)
    }

    fn publish(&mut self, channel: &[u8], message: &[u8]) -> RedisResult<()> {
        self.stored.publish(channel, message)
    }

    fn charge(&mut self, cost: usize) -> RedisResult<()> {
        self.stored.charge(cost)
    }

    fn charge_time(&mut self, cost: usize) -> RedisResult<()> {
        self.stored.charge_time(cost)
    }
}
