//! Dispatches commands by name, and implements the generic key commands such as DEL, RENAME and
//! SCAN.

use super::arguments::{SYNTAX, demand_entry, demand_size, integer, lower};
use super::lifetimes::Unit;
use super::{Done, Event, Fault, Reply, Request, glob, refuse};
use crate::command::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

const COMMAND_COST: usize = 256;
const READS: &str = "get mget strlen getrange substr exists touch type ttl pttl expiretime pexpiretime keys scan dbsize ping echo time select";
const WRITES: &str = "set setnx setex psetex getset getdel getex mset msetnx append setrange incr decr incrby decrby incrbyfloat \
    del unlink delex rename renamenx copy expire pexpire expireat pexpireat persist flushdb flushall publish";

pub(super) fn is_write(name: &str) -> bool {
    WRITES.split(' ').any(|each| each == name)
}

impl Request<'_> {
    /// Executes a command from a client. `Err` means that the whole request must be rolled back,
    /// and holds the error message.
    pub(crate) fn run(&mut self, name: &[u8], args: &[&[u8]]) -> Result<Reply, &'static str> {
        let done = match (lower(name).as_str(), args) {
            ("eval", [source, count, rest @ ..]) => self.eval(source, count, rest, false),
            ("eval_ro", [source, count, rest @ ..]) => self.eval(source, count, rest, true),
            ("script", [_load, source]) => self.compile(source),
            ("watch", [key]) => self.stamp(key).map(Reply::Bulk),
            (name, _) => self.command(name, args),
        };
        match done {
            Ok(reply) => Ok(reply),
            Err(Fault::Error(text)) => Ok(Reply::Error(text.into())),
            Err(Fault::Abort(why)) => Err(why),
        }
    }

    /// Returns a token for WATCH, which changes whenever the key's value is written or its expiry
    /// time changes.
    pub(crate) fn stamp(&mut self, key: &[u8]) -> Done<Vec<u8>> {
        let entry = self.keys.get(key)?;
        let end = |expires| self.keys.owners_time(key, expires);
        let numbers = entry.map_or([0; 2], |entry| {
            [entry.revision, entry.expires.map_or(0, end)]
        });
        Ok(numbers.map(u64::to_le_bytes).concat())
    }

    /// Executes one of the commands that are available to both clients and scripts.
    pub(super) fn command(&mut self, name: &str, args: &[&[u8]]) -> Done {
        self.keys.spend(COMMAND_COST)?;
        match (name, args) {
            ("get", [key]) => self.get(key),
            ("mget", [_, ..]) => args
                .iter()
                .map(|key| self.get(key))
                .collect::<Done<_>>()
                .map(Reply::Array),
            ("strlen", [key]) => Ok(Reply::count(self.text(key)?.0.len())),
            ("getrange" | "substr", [key, from, to]) => {
                self.get_range(key, integer(from)?, integer(to)?)
            }
            ("set", [key, value, options @ ..]) => self.set(name, key, value, options),
            ("setex", [key, time, value]) => self.set(name, key, value, &[b"ex", time]),
            ("psetex", [key, time, value]) => self.set(name, key, value, &[b"px", time]),
            ("getset", [key, value]) => self.set(name, key, value, &[b"get"]),
            ("getdel", [key]) => self.get_del(key),
            ("getex", [key, options @ ..]) => self.get_ex(key, options),
            ("mset", [_, _, ..]) => self.set_many(name, args, false).map(|_| Reply::ok()),
            ("setnx", [_, _]) | ("msetnx", [_, _, ..]) => {
                self.set_many(name, args, true).map(Reply::count)
            }
            ("append", [key, suffix]) => self.append(key, suffix),
            ("setrange", [key, at, part]) => self.set_range(key, integer(at)?, part),
            ("incr", [key]) => self.add(key, 1),
            ("decr", [key]) => self.add(key, -1),
            ("incrby", [key, by]) => self.add(key, integer(by)?),
            ("decrby", [key, by]) => self.subtract(key, integer(by)?),
            ("incrbyfloat", [key, by]) => self.add_float(key, by),
            ("del" | "unlink", [_, ..]) | ("delex", [_]) => self.count(args, true),
            ("delex", [key, test, value]) => self.delete_if(key, test, value),
            ("delex", _) => refuse("wrong number of arguments for 'delex' command"),
            ("exists" | "touch", [_, ..]) => self.count(args, false),
            ("type", [key]) => Ok(Reply::status(
                self.keys.get(key)?.map_or("none", |_| "string"),
            )),
            ("rename", [from, to]) => self.rename(from, to, true).map(|_| Reply::ok()),
            ("renamenx", [from, to]) => self.rename(from, to, false).map(Reply::count),
            ("copy", [from, to, options @ ..]) => self.copy(from, to, options).map(Reply::count),
            ("expire", [key, time, tests @ ..]) => self.expire(name, key, Unit::EX, time, tests),
            ("pexpire", [key, time, tests @ ..]) => self.expire(name, key, Unit::PX, time, tests),
            ("expireat", [key, time, tests @ ..]) => {
                self.expire(name, key, Unit::EXAT, time, tests)
            }
            ("pexpireat", [key, time, tests @ ..]) => {
                self.expire(name, key, Unit::PXAT, time, tests)
            }
            ("persist", [key]) => self.persist(key),
            ("ttl", [key]) => self.ttl(key, Unit::EX),
            ("pttl", [key]) => self.ttl(key, Unit::PX),
            ("expiretime", [key]) => self.ttl(key, Unit::EXAT),
            ("pexpiretime", [key]) => self.ttl(key, Unit::PXAT),
            _ => self.without_key(name, args),
        }
    }

    fn without_key(&mut self, name: &str, args: &[&[u8]]) -> Done {
        match (name, args) {
            ("keys", [pattern]) => self.matching(pattern).map(Reply::Array),
            ("scan", [_cursor, options @ ..]) => self.scan(options),
            ("dbsize", []) => Ok(Reply::count(self.keys.list(b"")?.len())),
            ("flushdb" | "flushall", [mode]) if !matches!(&*lower(mode), "sync" | "async") => {
                refuse(SYNTAX)
            }
            ("flushdb" | "flushall", [] | [_]) => {
                for key in self.keys.list(b"")? {
                    self.keys.delete(&key, Event::Plain)?;
                }
                Ok(Reply::ok())
            }
            ("publish", [channel, message]) => {
                demand_size("channel", channel.len(), KEY_BYTES_MAX)?;
                demand_size("message", message.len(), VALUE_BYTES_MAX)?;
                self.keys.publish(channel, message)?;
                Ok(Reply::Integer(0)) // subscribers are not replicated state
            }
            ("ping", []) => Ok(Reply::status("PONG")),
            ("ping" | "echo", [text]) => Ok(Reply::Bulk(text.to_vec())),
            ("select", [index]) => database(index).map(|()| Reply::ok()),
            ("time", []) => {
                let parts = [self.arrived / 1000, self.arrived % 1000 * 1000];
                Ok(Reply::Array(
                    parts
                        .map(|part| Reply::Bulk(part.to_string().into()))
                        .into(),
                ))
            }
            // Only scripts get here, because commands from clients are validated before they are
            // proposed.
            _ if is_write(name) || READS.split(' ').any(|each| each == name) => {
                refuse("Wrong number of args calling Redis command from script")
            }
            _ => refuse("Unknown Redis command called from script"),
        }
    }

    pub(super) fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        expires: Option<u64>,
        event: Event,
    ) -> Done<()> {
        demand_entry(key, value.len())?;
        self.keys.put(key, value, expires, event)
    }

    fn count(&mut self, keys: &[&[u8]], deletes: bool) -> Done {
        let mut count = 0;
        for key in keys {
            if self.keys.get(key)?.is_some() {
                count += 1;
                if deletes {
                    self.keys.delete(key, Event::Plain)?;
                }
            }
        }
        Ok(Reply::Integer(count))
    }

    fn rename(&mut self, from: &[u8], to: &[u8], replaces: bool) -> Done<bool> {
        let Some(entry) = self.keys.get(from)? else {
            return refuse("no such key");
        };
        if from == to || (!replaces && self.keys.get(to)?.is_some()) {
            return Ok(false);
        }
        demand_entry(to, 0)?;
        self.keys.delete(from, Event::RenameFrom)?;
        self.put(to, &entry.value, entry.expires, Event::RenameTo)?;
        Ok(true)
    }

    fn copy(&mut self, from: &[u8], to: &[u8], options: &[&[u8]]) -> Done<bool> {
        let (mut replaces, mut options) = (false, options.iter());
        while let Some(option) = options.next() {
            match lower(option).as_str() {
                "replace" => replaces = true,
                "db" => options
                    .next()
                    .map_or(refuse(SYNTAX), |index| database(index))?,
                _ => return refuse(SYNTAX),
            }
        }
        if from == to {
            return refuse("source and destination objects are the same");
        }
        match self.keys.get(from)? {
            Some(entry) if replaces || self.keys.get(to)?.is_none() => {
                self.put(to, &entry.value, entry.expires, Event::CopyTo)?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    fn matching(&mut self, pattern: &[u8]) -> Done<Vec<Reply>> {
        let prefix = glob::prefix(pattern);
        let (rest, mut found) = (&pattern[prefix.len()..], Vec::new());
        for key in self.keys.list(prefix)? {
            self.keys.spend(key.len() * rest.len())?;
            if glob::matches(rest, &key[prefix.len()..]) {
                found.push(Reply::Bulk(key));
            }
        }
        Ok(found)
    }

    /// Returns all matching keys in one page. Redis allows that, because COUNT is only a hint.
    fn scan(&mut self, options: &[&[u8]]) -> Done {
        let (mut pattern, mut is_wanted) = (&b"*"[..], true);
        for option in options.chunks(2) {
            match (lower(option[0]).as_str(), option.get(1)) {
                ("match", Some(given)) => pattern = given,
                ("type", Some(given)) => is_wanted = lower(given) == "string",
                ("count", Some(given)) if integer(given)? > 0 => {}
                _ => return refuse(SYNTAX),
            }
        }
        let keys = if is_wanted {
            self.matching(pattern)?
        } else {
            Vec::new()
        };
        Ok(Reply::Array(vec![
            Reply::Bulk("0".into()),
            Reply::Array(keys),
        ]))
    }
}

fn database(index: &[u8]) -> Done<()> {
    match integer(index)? {
        0 => Ok(()),
        _ => refuse("DB index is out of range"),
    }
}
