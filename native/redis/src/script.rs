//! EVAL: passes arguments to a Lua script, executes the commands that it calls, and converts its
//! result to a reply.
//!
//! All work is charged to the request's cost budget. `Request::keys` holds that budget and gives
//! access to the stored data; it is unrelated to the script's KEYS.

use super::arguments::{SizeLimit, integer, lowercase_name};
use super::commands::dispatch;
use super::generated::find;
use super::lua::{self, ScriptDigest, ScriptHost, VALUE_COST, Value};
use super::members::mix;
use super::reply::format_double;
use super::{RedisError, RedisResult, Reply, Request, command_error};

/// The flags accepted in a first line such as `#!lua flags=no-writes`. Only `no-writes` has an
/// effect. The empty string allows `flags=` with no value.
const SHEBANG_FLAGS: [&str; 6] = [
    "",
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
];

/// Runs a script. `digest` is set for a stored script, whose compilation is not charged here.
pub(super) fn eval(
    request: &mut Request<'_>,
    source: &[u8],
    digest: Option<&ScriptDigest>,
    key_count: &[u8],
    keys_and_args: &[&[u8]],
    is_read_only: bool,
) -> RedisResult {
    let Ok(key_count) = usize::try_from(integer(key_count)?) else {
        return command_error("Number of keys can't be negative");
    };
    let Some((key_names, args)) = keys_and_args.split_at_checked(key_count) else {
        return command_error("Number of keys can't be greater than number of args");
    };
    let (code, no_writes) = strip_shebang(source)?;
    let shebang = &source[..source.len() - code.len()];
    if is_read_only && !shebang.is_empty() && !no_writes {
        return command_error("EVAL_RO needs the flag no-writes in the script's shebang line");
    }
    // A stored script is looked up by its digest, so only its shebang line has been read.
    request
        .keys
        .charge(lua::startup_cost(digest.map_or(source, |_| shebang)))?;
    // A script starts in RESP2. Its SELECT and `redis.setresp` do not affect the client.
    let client_database = request.database;
    let is_client_resp3 = std::mem::take(&mut request.resp3);
    let mut script = Script {
        request,
        source,
        input: [key_names, args],
        is_read_only: is_read_only || no_writes,
        reply: Reply::Null,
    };
    let result = lua::run(code, digest, &mut script);
    script.request.resp3 = is_client_resp3;
    script.request.database = client_database;
    result.map(|()| script.reply)
}

/// Implements SCRIPT LOAD: checks that the script compiles and returns its SHA-1. The source is
/// not stored here, but by the node that received the command.
pub(super) fn script_load(request: &mut Request<'_>, source: &[u8]) -> RedisResult {
    request.keys.charge(lua::startup_cost(source))?;
    lua::check_compiles(strip_shebang(source)?.0, /* digest */ None, request)?;
    Ok(Reply::Bulk(lua::sha1(source).into()))
}

/// Validates the script's size and shebang line. Returns the code after the shebang, and
/// whether the `no-writes` flag is set.
pub(super) fn strip_shebang(source: &[u8]) -> RedisResult<(&[u8], bool)> {
    SizeLimit::SCRIPT.validate(source.len())?;
    if !source.starts_with(b"#!") {
        return Ok((source, false));
    }
    let Some(end) = source.iter().position(|&byte| byte == b'\n') else {
        return command_error("Invalid script shebang");
    };
    let line = String::from_utf8_lossy(&source[..end]);
    let mut tokens = line.split_ascii_whitespace();
    if tokens.next() != Some("#!lua") {
        return command_error(format!("Unexpected engine in script shebang: {line}"));
    }
    for token in tokens {
        let Some(flags) = token.strip_prefix("flags=") else {
            return command_error(format!("Unknown lua shebang option: {token}"));
        };
        if let Some(flag) = flags.split(',').find(|flag| !SHEBANG_FLAGS.contains(flag)) {
            return command_error(format!("Unexpected flag in script shebang: {flag}"));
        }
    }
    // The code keeps the line break, so that errors report the right line numbers.
    Ok((&source[end..], line.contains("no-writes")))
}

/// Lets Lua call the library functions that do not access keys, such as `cjson` and pattern
/// matching (`lua/library.rs`).
impl ScriptHost for Request<'_> {
    fn charge(&mut self, cost: usize) -> RedisResult<()> {
        self.keys.charge(cost)
    }

    fn charge_interpreter(&mut self, cost: usize) -> RedisResult<()> {
        self.keys.release_temporary();
        self.keys.charge_time(cost)
    }

    fn call(&mut self, name: &[u8], args: &[Value<'_>]) -> RedisResult<Vec<Value<'static>>> {
        lua::call_library(self, name, args)
    }
}

/// One execution of a script. The Lua side (`lua/prelude.lua`) passes the name of an operation to
/// `call`: `input` fetches KEYS and ARGV, `command` runs a Redis command, `setresp` selects the
/// protocol version, `random` draws a number in [0, 1), and `return` or `fail` delivers the result.
struct Script<'s, 'k> {
    request: &'s mut Request<'k>,
    source: &'s [u8],
    /// KEYS and ARGV.
    input: [&'s [&'s [u8]]; 2],
    is_read_only: bool,
    reply: Reply,
}

impl ScriptHost for Script<'_, '_> {
    fn charge(&mut self, cost: usize) -> RedisResult<()> {
        self.request.keys.charge(cost)
    }

    fn charge_interpreter(&mut self, cost: usize) -> RedisResult<()> {
        self.request.charge_interpreter(cost)
    }

    fn call(&mut self, name: &[u8], args: &[Value<'_>]) -> RedisResult<Vec<Value<'static>>> {
        match (name, args) {
            (b"input", _) => {
                let list = |argv: &[&[u8]]| Value::list(argv.iter().map(|arg| Value::text(*arg)));
                return Ok(self.input.map(list).into());
            }
            (b"command", _) => {
                let reply = match self.run_command(args) {
                    Err(RedisError::Error(text)) => Reply::Error(text.into()),
                    other => other?,
                };
                let has_failed = Value::Boolean(matches!(reply, Reply::Error(_)));
                return Ok(vec![self.reply_to_lua(reply), has_failed]);
            }
            (b"random", _) => {
                // A double holds 53 random bits exactly.
                let bits = mix(self.request.keys.random_seed()) >> 11;
                return Ok(vec![Value::Number(bits as f64 / (1u64 << 53) as f64)]);
            }
            (b"setresp", [Value::Number(version @ (2.0 | 3.0))]) => {
                self.request.resp3 = *version == 3.0
            }
            (b"setresp", _) => return lua::script_error("RESP version must be 2 or 3."),
            (b"return", [value]) => self.reply = self.lua_to_reply(value)?,
            (b"fail", [Value::Text(message)]) => {
                self.charge(self.source.len())?;
                let suffix = format!(" script: {}", lua::sha1(self.source));
                self.reply = Reply::Error([message, suffix.as_bytes()].concat());
            }
            _ => return self.request.call(name, args),
        }
        Ok(Vec::new())
    }
}

impl Script<'_, '_> {
    fn run_command(&mut self, args: &[Value<'_>]) -> RedisResult {
        let mut argv = Vec::with_capacity(args.len());
        argv.extend(args.iter().map_while(Value::as_bytes));
        if argv.len() < args.len() {
            return command_error("Lua redis lib command arguments must be strings or integers");
        }
        let argv: Vec<&[u8]> = argv.iter().map(|arg| &**arg).collect();
        self.charge(argv.iter().map(|arg| arg.len()).sum())?;
        let [name, args @ ..] = &argv[..] else {
            return command_error("Please specify at least one argument for this redis lib call");
        };
        let name = lowercase_name(name);
        let spec = find(&name, args).filter(|spec| spec.is_allowed_in_scripts);
        if self.is_read_only && spec.is_some_and(|spec| !spec.is_read_only) {
            return command_error("Write commands are not allowed from read-only scripts.");
        }
        dispatch(self.request, &name, spec, args)
    }

    fn reply_to_lua(&self, reply: Reply) -> Value<'static> {
        let field = |name: &str, value| Value::Table(vec![(Value::text(name), value)]);
        let values = |items: Vec<Reply>| items.into_iter().map(|item| self.reply_to_lua(item));
        match reply {
            Reply::Null | Reply::NullArray if self.request.resp3 => Value::Nil,
            Reply::Null | Reply::NullArray => Value::Boolean(false),
            Reply::Boolean(boolean) => Value::Boolean(boolean),
            Reply::Status(text) => field("ok", Value::text(text)),
            Reply::Error(text) => field("err", Value::text(text)),
            Reply::Integer(number) => Value::Number(number as f64),
            Reply::Double(number) if self.request.resp3 => field("double", Value::Number(number)),
            Reply::Double(number) => Value::text(format_double(number)),
            Reply::Map(items) if self.request.resp3 => {
                let mut items = values(items);
                field(
                    "map",
                    Value::Table(std::iter::from_fn(|| items.next().zip(items.next())).collect()),
                )
            }
            Reply::Set(items) if self.request.resp3 => field(
                "set",
                Value::Table(
                    values(items)
                        .map(|item| (item, Value::Boolean(true)))
                        .collect(),
                ),
            ),
            Reply::Bulk(bytes) => Value::text(bytes),
            Reply::Part { .. } => unreachable!("a script has no reply window"),
            Reply::Array(items) | Reply::Map(items) | Reply::Set(items) => {
                Value::list(values(items))
            }
        }
    }

    fn lua_to_reply(&mut self, value: &Value<'_>) -> RedisResult {
        Ok(match value {
            Value::Boolean(boolean) if self.request.resp3 => Reply::Boolean(*boolean),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Number(number) => Reply::Integer(*number as i64),
            Value::Text(text) => Reply::Bulk(self.copy_charged(text)?),
            Value::Table(pairs) => self.table_to_reply(pairs)?,
            Value::TooDeep => Reply::Error("ERR reached lua stack limit".into()),
            _ => Reply::Null,
        })
    }

    /// Converts a table by Redis's rules: a field `err`, `ok`, `double`, `map` or `set` selects the
    /// reply type. Any other table is an array that ends at its first nil.
    fn table_to_reply(&mut self, pairs: &[(Value<'_>, Value<'_>)]) -> RedisResult {
        let field = |name: &str| {
            let is_field =
                |key: &Value<'_>| matches!(key, Value::Text(text) if **text == *name.as_bytes());
            pairs
                .iter()
                .find(|(key, _)| is_field(key))
                .map(|(_, value)| value)
        };
        if let Some(Value::Text(text)) = field("err") {
            self.copy_charged(text).map(Reply::Error)
        } else if let Some(Value::Text(text)) = field("ok") {
            self.copy_charged(text).map(Reply::Status)
        } else if let Some(Value::Number(number)) = field("double") {
            self.charge(VALUE_COST)?;
            Ok(Reply::Double(*number))
        } else if let Some(Value::Table(map)) = field("map") {
            let keys_and_values = map.iter().flat_map(|(key, value)| [key, value]);
            self.lua_to_replies(keys_and_values).map(Reply::Map)
        } else if let Some(Value::Table(set)) = field("set") {
            let members = set.iter().map(|(key, _)| key);
            self.lua_to_replies(members).map(Reply::Set)
        } else if field("big_number").or(field("verbatim_string")).is_some() {
            let message =
                "ERR a script cannot return a big_number or verbatim_string. Return a string";
            Ok(Reply::Error(message.into()))
        } else {
            let items = lua::array_items(pairs, pairs.len()).into_iter();
            self.lua_to_replies(items.map_while(|item| item))
                .map(Reply::Array)
        }
    }

    fn lua_to_replies<'v>(
        &mut self,
        values: impl Iterator<Item = &'v Value<'v>>,
    ) -> RedisResult<Vec<Reply>> {
        values.map(|value| self.lua_to_reply(value)).collect()
    }

    /// Copies a string and charges for it. The charge is needed because a small table can refer to
    /// one long string many times, and so produce a huge reply.
    fn copy_charged(&mut self, text: &[u8]) -> RedisResult<Vec<u8>> {
        self.charge(VALUE_COST + text.len())?;
        Ok(text.to_vec())
    }
}
