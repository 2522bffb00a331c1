//! EVAL: passes arguments to a script, executes the commands that it calls, and converts its result
//! to a reply.

use super::arguments::{demand_size, integer, lower};
use super::commands::is_write;
use super::lua::{self, Host, VALUE_COST, Value};
use super::{Done, Fault, Reply, Request, refuse};

/// Kept small because every execution writes the source to the log.
const SOURCE_BYTES_MAX: usize = 64 * 1024;
/// The flags accepted in a first line such as `#!lua flags=no-writes`. Only `no-writes` has an
/// effect.
const FLAGS: [&str; 6] = [
    "",
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
];

impl Request<'_> {
    pub(super) fn eval(
        &mut self,
        source: &[u8],
        count: &[u8],
        words: &[&[u8]],
        is_read_only: bool,
    ) -> Done {
        let Ok(count) = usize::try_from(integer(count)?) else {
            return refuse("Number of keys can't be negative");
        };
        let Some((keys, args)) = words.split_at_checked(count) else {
            return refuse("Number of keys can't be greater than number of args");
        };
        let (code, no_writes) = self.code_of(source)?;
        let mut script = Script {
            request: self,
            source,
            input: [keys, args],
            is_read_only: is_read_only || no_writes,
            resp3: false,
            reply: Reply::Null,
        };
        lua::run(code, &mut script)?;
        Ok(script.reply)
    }

    /// Implements SCRIPT LOAD: checks that the script compiles and returns its SHA-1. The node that
    /// received the command stores the source.
    pub(super) fn compile(&mut self, source: &[u8]) -> Done {
        lua::check(self.code_of(source)?.0, self)?;
        Ok(Reply::Bulk(lua::sha1(source).into()))
    }

    /// Validates the script's size and shebang line. Returns the code after the shebang, and
    /// whether the `no-writes` flag is set.
    fn code_of<'s>(&mut self, source: &'s [u8]) -> Done<(&'s [u8], bool)> {
        demand_size("script", source.len(), SOURCE_BYTES_MAX)?;
        self.keys.spend(lua::cost_of_start(source))?;
        if !source.starts_with(b"#!") {
            return Ok((source, false));
        }
        let Some(end) = source.iter().position(|&byte| byte == b'\n') else {
            return refuse("Invalid script shebang");
        };
        let line = String::from_utf8_lossy(&source[..end]);
        let mut words = line.split_ascii_whitespace();
        if words.next() != Some("#!lua") {
            return refuse(format!("Unexpected engine in script shebang: {line}"));
        }
        for word in words {
            let Some(flags) = word.strip_prefix("flags=") else {
                return refuse(format!("Unknown lua shebang option: {word}"));
            };
            if let Some(flag) = flags.split(',').find(|flag| !FLAGS.contains(flag)) {
                return refuse(format!("Unexpected flag in script shebang: {flag}"));
            }
        }
        Ok((&source[end..], line.contains("no-writes")))
    }
}

/// A host that provides only the library functions, which do not access keys.
impl Host for Request<'_> {
    fn spend(&mut self, bytes: usize) -> Done<()> {
        self.keys.spend(bytes)
    }

    fn call(&mut self, name: &[u8], args: &[Value<'_>]) -> Done<Vec<Value<'static>>> {
        lua::library(self, name, args)
    }
}

struct Script<'s, 'k> {
    request: &'s mut Request<'k>,
    source: &'s [u8],
    /// KEYS and ARGV.
    input: [&'s [&'s [u8]]; 2],
    is_read_only: bool,
    /// True after `redis.setresp(3)`.
    resp3: bool,
    reply: Reply,
}

impl Host for Script<'_, '_> {
    fn spend(&mut self, bytes: usize) -> Done<()> {
        self.request.keys.spend(bytes)
    }

    fn call(&mut self, name: &[u8], args: &[Value<'_>]) -> Done<Vec<Value<'static>>> {
        match (name, args) {
            (b"input", _) => {
                let list =
                    |words: &[&[u8]]| Value::list(words.iter().map(|word| Value::text(*word)));
                return Ok(self.input.map(list).into());
            }
            (b"command", _) => {
                let reply = match self.command(args) {
                    Err(Fault::Error(text)) => Reply::Error(text.into()),
                    other => other?,
                };
                let has_failed = Value::Boolean(matches!(reply, Reply::Error(_)));
                return Ok(vec![self.value_of(reply), has_failed]);
            }
            (b"setresp", [Value::Number(version @ (2.0 | 3.0))]) => self.resp3 = *version == 3.0,
            (b"setresp", _) => return lua::fail("RESP version must be 2 or 3."),
            (b"return", [value]) => self.reply = self.reply_of(value)?,
            (b"fail", [Value::Text(why)]) => {
                let place = format!(" script: {}", lua::sha1(self.source));
                self.reply = Reply::Error([why, place.as_bytes()].concat());
            }
            _ => return self.request.call(name, args),
        }
        Ok(Vec::new())
    }
}

impl Script<'_, '_> {
    fn command(&mut self, args: &[Value<'_>]) -> Done {
        let Some(words) = args.iter().map(Value::as_word).collect::<Option<Vec<_>>>() else {
            return refuse("Lua redis lib command arguments must be strings or integers");
        };
        let words: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
        self.spend(words.iter().map(|word| word.len()).sum())?;
        let [name, args @ ..] = &words[..] else {
            return refuse("Please specify at least one argument for this redis lib call");
        };
        let name = lower(name);
        if self.is_read_only && is_write(&name) {
            return refuse("Write commands are not allowed from read-only scripts.");
        }
        self.request.command(&name, args)
    }

    fn value_of(&self, reply: Reply) -> Value<'static> {
        let field = |name: &str, text| Value::Table(vec![(Value::text(name), Value::text(text))]);
        match reply {
            Reply::Null if self.resp3 => Value::Nil,
            Reply::Null => Value::Boolean(false),
            Reply::Boolean(is) => Value::Boolean(is),
            Reply::Status(text) => field("ok", text),
            Reply::Error(text) => field("err", text),
            Reply::Integer(number) => Value::Number(number as f64),
            Reply::Double(number) => Value::Number(number),
            Reply::Bulk(bytes) => Value::text(bytes),
            Reply::Array(items) | Reply::Map(items) | Reply::Set(items) => {
                Value::list(items.into_iter().map(|item| self.value_of(item)))
            }
        }
    }

    fn reply_of(&mut self, value: &Value<'_>) -> Done {
        Ok(match value {
            Value::Boolean(is) if self.resp3 => Reply::Boolean(*is),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Number(number) => Reply::Integer(*number as i64),
            Value::Text(text) => Reply::Bulk(self.copy(text)?),
            Value::Table(pairs) => self.reply_of_table(pairs)?,
            Value::TooDeep => Reply::Error("ERR reached lua stack limit".into()),
            _ => Reply::Null,
        })
    }

    fn reply_of_table(&mut self, pairs: &[(Value<'_>, Value<'_>)]) -> Done {
        let field = |name: &str| {
            let is_it =
                |key: &Value<'_>| matches!(key, Value::Text(text) if **text == *name.as_bytes());
            pairs
                .iter()
                .find(|(key, _)| is_it(key))
                .map(|(_, value)| value)
        };
        match ["err", "ok", "double", "map", "set"].map(field) {
            [Some(Value::Text(text)), ..] => self.copy(text).map(Reply::Error),
            [_, Some(Value::Text(text)), ..] => self.copy(text).map(Reply::Status),
            [_, _, Some(Value::Number(number)), ..] => Ok(Reply::Double(*number)),
            [.., Some(Value::Table(map)), _] => self
                .replies(map.iter().flat_map(|(key, value)| [key, value]))
                .map(Reply::Map),
            [.., Some(Value::Table(set))] => {
                self.replies(set.iter().map(|(key, _)| key)).map(Reply::Set)
            }
            _ => self
                .replies(
                    lua::items(pairs, pairs.len())
                        .into_iter()
                        .map_while(|item| item),
                )
                .map(Reply::Array),
        }
    }

    fn replies<'v>(&mut self, values: impl Iterator<Item = &'v Value<'v>>) -> Done<Vec<Reply>> {
        values.map(|value| self.reply_of(value)).collect()
    }

    /// Copies a string and charges for it, because a table can refer to one long string many times.
    fn copy(&mut self, text: &[u8]) -> Done<Vec<u8>> {
        self.spend(VALUE_COST + text.len())?;
        Ok(text.to_vec())
    }
}
