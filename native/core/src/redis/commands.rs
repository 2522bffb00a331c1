//! Dispatches Redis commands by name, and implements the generic key commands such as DEL, RENAME
//! and SCAN.
//!
//! `self.keys` is the request's access to the stored data (`KeyAccess`). Each write takes an
//! `Event`, which selects the keyspace notification that subscribers receive.

use super::arguments::{
    SYNTAX_ERROR, SizeLimit, integer, lowercase_name, validate_db_index, validate_key_value,
};
use super::expiry::TimeUnit;
use super::{Event, RedisError, RedisResult, Reply, Request, command_error, glob};

/// The amount that every command charges to the request's cost budget, a deterministic limit on its
/// work. One unit corresponds to copying one byte.
const COMMAND_COST: usize = 256;
const READ_COMMANDS: &str = "get mget strlen getrange substr exists touch type ttl pttl expiretime pexpiretime keys scan dbsize ping echo time select";
const WRITE_COMMANDS: &str = "set setnx setex psetex getset getdel getex mset msetnx append setrange incr decr incrby decrby incrbyfloat \
    del unlink delex rename renamenx copy expire pexpire expireat pexpireat persist flushdb flushall publish";

pub(super) fn is_write(name: &str) -> bool {
    WRITE_COMMANDS
        .split(' ')
        .any(|command_name| command_name == name)
}

impl Request<'_> {
    /// Executes a command from a client. `Err` means that the whole request must be rolled back,
    /// and holds the error message.
    pub(crate) fn run(&mut self, name: &[u8], args: &[&[u8]]) -> Result<Reply, &'static str> {
        let result = match (lowercase_name(name).as_str(), args) {
            ("eval", [source, key_count, script_args @ ..]) => {
                self.eval(
                    source,
                    key_count,
                    script_args,
                    /* is_read_only */ false,
                )
            }
            ("eval_ro", [source, key_count, script_args @ ..]) => {
                self.eval(source, key_count, script_args, /* is_read_only */ true)
            }
            // SCRIPT LOAD. The server handles the other subcommands without sending them here.
            ("script", [_load, source]) => self.script_load(source),
            ("watch", [key]) => self.watch_token(key).map(Reply::Bulk),
            (name, _) => self.dispatch(name, args),
        };
        match result {
            Ok(reply) => Ok(reply),
            Err(RedisError::Error(text)) => Ok(Reply::Error(text.into())),
            Err(RedisError::Abort(message)) => Err(message),
        }
    }

    /// Returns a token for WATCH, which changes whenever the key's value is written or its expiry
    /// time changes.
    pub(crate) fn watch_token(&mut self, key: &[u8]) -> RedisResult<Vec<u8>> {
        let entry = self.keys.get(key)?;
        // Expiry times are relative to a shard's own clock. Convert to the clock of the key's
        // shard, so that the token is the same even if another shard executes the request, as in a
        // cross-shard transaction.
        let shard_time = |expires| self.keys.to_shard_time(key, expires);
        let revision_and_expiry = entry.map_or([0; 2], |entry| {
            [entry.revision, entry.expires.map_or(0, shard_time)]
        });
        Ok(revision_and_expiry.map(u64::to_le_bytes).concat())
    }

    /// Executes one of the commands that are available to both clients and scripts.
    pub(super) fn dispatch(&mut self, name: &str, args: &[&[u8]]) -> RedisResult {
        self.keys.charge(COMMAND_COST)?;
        match (name, args) {
            ("get", [key]) => self.get(key),
            ("mget", [_, ..]) => args
                .iter()
                .map(|key| self.get(key))
                .collect::<RedisResult<_>>()
                .map(Reply::Array),
            // `value_or_empty` returns (value, expiry time).
            ("strlen", [key]) => Ok(Reply::count(self.value_or_empty(key)?.0.len())),
            ("getrange" | "substr", [key, from, to]) => {
                self.get_range(key, integer(from)?, integer(to)?)
            }
            ("set", [key, value, options @ ..]) => self.set(name, key, value, options),
            ("setex", [key, time, value]) => self.set(name, key, value, &[b"ex", time]),
            ("psetex", [key, time, value]) => self.set(name, key, value, &[b"px", time]),
            ("getset", [key, value]) => self.set(name, key, value, &[b"get"]),
            ("getdel", [key]) => self.get_del(key),
            ("getex", [key, options @ ..]) => self.get_ex(key, options),
            ("mset", [_, _, ..]) => self
                .set_many(name, args, /* only_if_none_exist */ false)
                .map(|_| Reply::ok()),
            ("setnx", [_, _]) | ("msetnx", [_, _, ..]) => {
                self.set_many(name, args, /* only_if_none_exist */ true)
                    .map(Reply::count)
            }
            ("append", [key, suffix]) => self.append(key, suffix),
            ("setrange", [key, offset, patch]) => self.set_range(key, integer(offset)?, patch),
            ("incr", [key]) => self.incr_by(key, 1),
            ("decr", [key]) => self.incr_by(key, -1),
            ("incrby", [key, delta]) => self.incr_by(key, integer(delta)?),
            ("decrby", [key, delta]) => self.decr_by(key, integer(delta)?),
            ("incrbyfloat", [key, delta]) => self.incr_by_float(key, delta),
            ("del" | "unlink", [_, ..]) | ("delex", [_]) => {
                self.count_and_maybe_delete(args, /* should_delete */ true)
            }
            ("delex", [key, condition, value]) => self.delete_if(key, condition, value),
            ("delex", _) => command_error("wrong number of arguments for 'delex' command"),
            ("exists" | "touch", [_, ..]) => {
                self.count_and_maybe_delete(args, /* should_delete */ false)
            }
            ("type", [key]) => Ok(Reply::status(
                self.keys.get(key)?.map_or("none", |_| "string"),
            )),
            ("rename", [from, to]) => self
                .rename(from, to, /* overwrite */ true)
                .map(|_| Reply::ok()),
            ("renamenx", [from, to]) => self
                .rename(from, to, /* overwrite */ false)
                .map(Reply::count),
            ("copy", [from, to, options @ ..]) => self.copy(from, to, options).map(Reply::count),
            ("expire", [key, time, conditions @ ..]) => {
                self.expire(name, key, TimeUnit::EX, time, conditions)
            }
            ("pexpire", [key, time, conditions @ ..]) => {
                self.expire(name, key, TimeUnit::PX, time, conditions)
            }
            ("expireat", [key, time, conditions @ ..]) => {
                self.expire(name, key, TimeUnit::EXAT, time, conditions)
            }
            ("pexpireat", [key, time, conditions @ ..]) => {
                self.expire(name, key, TimeUnit::PXAT, time, conditions)
            }
            ("persist", [key]) => self.persist(key),
            ("ttl", [key]) => self.ttl(key, TimeUnit::EX),
            ("pttl", [key]) => self.ttl(key, TimeUnit::PX),
            ("expiretime", [key]) => self.ttl(key, TimeUnit::EXAT),
            ("pexpiretime", [key]) => self.ttl(key, TimeUnit::PXAT),
            _ => self.dispatch_keyless(name, args),
        }
    }

    /// Executes the commands that name no key, and rejects any call that `dispatch` did not match.
    fn dispatch_keyless(&mut self, name: &str, args: &[&[u8]]) -> RedisResult {
        match (name, args) {
            ("keys", [pattern]) => self.matching_keys(pattern).map(Reply::Array),
            ("scan", [_cursor, options @ ..]) => self.scan(options),
            ("dbsize", []) => Ok(Reply::count(self.keys.list(b"")?.len())),
            ("flushdb" | "flushall", [mode])
                if !matches!(&*lowercase_name(mode), "sync" | "async") =>
            {
                command_error(SYNTAX_ERROR)
            }
            ("flushdb" | "flushall", [] | [_]) => {
                // The empty prefix lists all keys. `Event::Plain` is the default, here `del`.
                for key in self.keys.list(b"")? {
                    self.keys.delete(&key, Event::Plain)?;
                }
                Ok(Reply::ok())
            }
            ("publish", [channel, message]) => {
                SizeLimit::CHANNEL.validate(channel.len())?;
                SizeLimit::MESSAGE.validate(message.len())?;
                self.keys.publish(channel, message)?;
                Ok(Reply::Integer(0)) // subscribers are not replicated, so their number is unknown
            }
            ("ping", []) => Ok(Reply::status("PONG")),
            ("ping" | "echo", [text]) => Ok(Reply::Bulk(text.to_vec())),
            ("select", [index]) => validate_db_index(index).map(|()| Reply::ok()),
            ("time", []) => {
                // Seconds and microseconds.
                let time_fields = [
                    self.received_at_ms / 1000,
                    self.received_at_ms % 1000 * 1000,
                ];
                Ok(Reply::Array(
                    time_fields
                        .map(|field| Reply::Bulk(field.to_string().into()))
                        .into(),
                ))
            }
            // A known command with the wrong number of arguments. Only scripts get here, because
            // the server validates a client's commands before they enter the Raft log.
            _ if is_write(name)
                || READ_COMMANDS
                    .split(' ')
                    .any(|command_name| command_name == name) =>
            {
                command_error("Wrong number of args calling Redis command from script")
            }
            _ => command_error("Unknown Redis command called from script"),
        }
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

    /// Implements EXISTS, and DEL if `should_delete` is set.
    fn count_and_maybe_delete(&mut self, keys: &[&[u8]], should_delete: bool) -> RedisResult {
        let mut count = 0;
        for key in keys {
            if self.keys.get(key)?.is_some() {
                count += 1;
                if should_delete {
                    self.keys.delete(key, Event::Plain)?;
                }
            }
        }
        Ok(Reply::Integer(count))
    }

    /// Implements RENAME, and RENAMENX if `overwrite` is false. Returns true if the key was moved.
    fn rename(&mut self, from: &[u8], to: &[u8], overwrite: bool) -> RedisResult<bool> {
        let Some(entry) = self.keys.get(from)? else {
            return command_error("no such key");
        };
        if from == to || (!overwrite && self.keys.get(to)?.is_some()) {
            return Ok(false);
        }
        self.keys.delete(from, Event::RenameFrom)?;
        self.put(to, &entry.value, entry.expires, Event::RenameTo)?;
        Ok(true)
    }

    fn copy(&mut self, from: &[u8], to: &[u8], options: &[&[u8]]) -> RedisResult<bool> {
        let (mut overwrite, mut options) = (false, options.iter());
        while let Some(option) = options.next() {
            match lowercase_name(option).as_str() {
                "replace" => overwrite = true,
                "db" => options
                    .next()
                    .map_or(command_error(SYNTAX_ERROR), |index| {
                        validate_db_index(index)
                    })?,
                _ => return command_error(SYNTAX_ERROR),
            }
        }
        if from == to {
            return command_error("source and destination objects are the same");
        }
        match self.keys.get(from)? {
            Some(entry) if overwrite || self.keys.get(to)?.is_none() => {
                self.put(to, &entry.value, entry.expires, Event::CopyTo)?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    fn matching_keys(&mut self, pattern: &[u8]) -> RedisResult<Vec<Reply>> {
        let prefix = glob::literal_prefix(pattern);
        let (pattern_suffix, mut matches) = (&pattern[prefix.len()..], Vec::new());
        for key in self.keys.list(prefix)? {
            // Charge the cost budget for the match.
            self.keys.charge(key.len() * pattern_suffix.len())?;
            if glob::matches(pattern_suffix, &key[prefix.len()..]) {
                matches.push(Reply::Bulk(key));
            }
        }
        Ok(matches)
    }

    /// Returns all matching keys in one page. Redis allows that, because COUNT is only a hint.
    fn scan(&mut self, options: &[&[u8]]) -> RedisResult {
        let (mut pattern, mut type_filter_matches) = (&b"*"[..], true);
        for option in options.chunks(2) {
            match (lowercase_name(option[0]).as_str(), option.get(1)) {
                ("match", Some(value)) => pattern = value,
                ("type", Some(value)) => type_filter_matches = lowercase_name(value) == "string",
                ("count", Some(value)) if integer(value)? > 0 => {}
                _ => return command_error(SYNTAX_ERROR),
            }
        }
        let keys = if type_filter_matches {
            self.matching_keys(pattern)?
        } else {
            Vec::new()
        };
        Ok(Reply::Array(vec![
            // Cursor 0 tells the client that the scan is complete.
            Reply::Bulk("0".into()),
            Reply::Array(keys),
        ]))
    }
}
