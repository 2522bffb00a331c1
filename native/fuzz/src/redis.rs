//! Fuzzers for Redis commands, glob and Lua patterns, JSON and scripts. See `lib.rs` for how
//! they are run. Each fuzzer returns true if its input was accepted. A `Decoder` bundles a fuzzer
//! with its name, its sample inputs and a *base allowance*: the memory that it may allocate
//! regardless of the input's size.
//!
//! test/fuzz/complete.test.ts requires this file to mention every decoder of the module. Covered
//! indirectly: `json::decode`, `parse_number` and `parse_set_options`.

use std::collections::BTreeMap;

use eraft_redis::internals::{Value, call_library, literal_prefix, matches};
use eraft_redis::{BUDGET_EXCEEDED, Entry, Event, KeyAccess, RedisResult, Reply, Request};

use crate::decoder::{Decoder, Target, text_samples};

pub(crate) const REDIS: Target = &[
    // SETRANGE can create a value of the maximum size from a few bytes of input.
    Decoder::new("redis-command", || text_samples(COMMANDS), fuzz_command)
        .with_base_allowance(2 << 20),
    Decoder::new(
        "glob",
        || text_samples(&["user:*:[a-c]? user:12:bx", "\\*[^x\\]]* *ab"]),
        |bytes| {
            let (pattern, text) = split_at_space(bytes);
            // A matching text must start with the part of the pattern before its first wildcard.
            matches(pattern, text)
                .then(|| assert!(text.starts_with(literal_prefix(pattern))))
                .is_some()
        },
    ),
    Decoder::new(
        "lua-pattern",
        || {
            text_samples(&[
                "^(%a+)=(%d*)%1$ ab=12ab",
                "%b()()[^%s,a-c]-%f[%w].? (x(y))--z",
            ])
        },
        fuzz_lua_pattern,
    ),
    Decoder::new(
        "cjson",
        || text_samples(&[r#"{"a":[1,-2.5e3,null],"\u00e9":true}"#, r#"[{},"x\n"]"#]),
        fuzz_json,
    ),
];
/// Needs extra memory because the sandbox caches compiled scripts.
pub(crate) const SCRIPT: Decoder =
    Decoder::new("script", || text_samples(SCRIPTS), fuzz_script).with_base_allowance(4 << 20);

const COMMANDS: &[&str] = &[
    "set a b xx get ex 10",
    "set a b ifeq text keepttl",
    "psetex a 9223372036854775 b",
    "mget a n z",
    "msetnx y 1 z 2",
    "getrange a -3 2",
    "setrange a 2 xy",
    "append a b",
    "getex n pxat 5000",
    "getdel a",
    "decrby n -9223372036854775800",
    "incrbyfloat n 1.5e2",
    "delex a ifne b",
    "unlink a z",
    "renamenx a b",
    "copy a n db 0 replace",
    "expireat n 99 xx gt",
    "pexpiretime n",
    "persist n",
    "scan 0 match [a-n]* count 5 type string",
    "flushall async",
    "publish c m",
    "watch n",
    "time",
];

const SCRIPTS: &[&str] = &[
    "return {redis.call('incr', KEYS[1]), ARGV[1], redis.pcall('get')}",
    "#!lua flags=no-writes\nredis.setresp(3) return {map={a=true}}",
    "local t = {} for i = 1, 4 do t[i] = -i end table.sort(t) return table.concat(t, ',', 1, 3)",
    "return cjson.encode({unpack(cjson.decode('[1,{}]'), 1, 2)})",
    "return string.format('%5.2f %q', 2^9, ('ab'):rep(3):gsub('(a)', '%1-'))",
    "return {bit.tohex(bit.ror(5, 1)), tonumber('z', 36), select(-1, pcall(error, {}))}",
];

/// Runs a space-separated command, and checks that a failed command writes nothing. EVAL is exempt,
/// because a script keeps the writes that it made before an error. Returns true unless the reply is
/// an error, whose encoding starts with `-`.
fn fuzz_command(bytes: &mut [u8]) -> bool {
    let args: Vec<&[u8]> = bytes.split(|&byte| byte == b' ').collect();
    let mut keys = MockKeys::with_budget(4 * 1024);
    match eraft_redis::run(&mut keys.request(), args[0], &args[1..]) {
        Ok(Reply::Error(_)) if !args[0].eq_ignore_ascii_case(b"eval") => {
            assert!(keys.written.is_empty())
        }
        Ok(reply) => return !encode_resp3(&reply).starts_with(b"-"),
        Err(_) => {}
    }
    false
}

/// Runs a script twice and checks that the results are identical. The second run finds the script
/// in the cache of compiled scripts, which must make no difference, because caches differ between
/// replicas.
fn fuzz_script(source: &mut [u8]) -> bool {
    let run = || {
        let mut keys = MockKeys::with_budget(64 * 1024);
        let reply = eraft_redis::run(
            &mut keys.request(),
            b"eval",
            &[source, /* key count */ b"1", b"n", b"word"],
        );
        reply.map(|reply| (encode_resp3(&reply), keys.written, keys.budget))
    };
    let result = run();
    assert_eq!(result, run());
    result.is_ok_and(|(reply, ..)| !reply.starts_with(b"-"))
}

fn fuzz_lua_pattern(bytes: &mut [u8]) -> bool {
    let (pattern, text) = split_at_space(bytes);
    // The arguments of `search`, the matcher behind Lua's `string.find`: the text, the pattern, the
    // start offset, and whether the pattern is a literal string.
    let args = [
        Value::text(text),
        Value::text(pattern),
        Value::Number(0.0),
        Value::Boolean(false),
    ];
    let result = call_library(
        &mut MockKeys::with_budget(2 * 1024).request(),
        b"search",
        &args,
    );
    if let Ok([Value::Number(from), Value::Number(to), ..]) = result.as_deref() {
        // Lua's positions are 1-based and inclusive, so an empty match has `to == from - 1`.
        assert!(*from - 1.0 <= *to && *to <= text.len() as f64);
    }
    result.is_ok()
}

fn fuzz_json(text: &mut [u8]) -> bool {
    let call = |name: &[u8], args: &[Value<'_>]| {
        call_library(&mut MockKeys::with_budget(4 * 1024).request(), name, args)
    };
    let Ok(value) = call(b"decode", &[Value::text(text)]) else {
        return false;
    };
    let round_trip = call(b"encode", &value).and_then(|text| call(b"decode", &text));
    // The round trip may exceed the budget (`RedisError::Abort`), but must not fail in any other
    // way.
    assert!(!matches!(
        round_trip,
        Err(eraft_redis::RedisError::Error(_))
    ));
    true
}

fn split_at_space(bytes: &[u8]) -> (&[u8], &[u8]) {
    let mut args = bytes.splitn(2, |&byte| byte == b' ');
    (
        args.next().unwrap_or_default(),
        args.next().unwrap_or_default(),
    )
}

fn encode_resp3(reply: &Reply) -> Vec<u8> {
    let mut out = Vec::new();
    reply.encode(/* resp3 */ true, &mut out);
    out
}

/// A value and its expiry time.
type MockEntry = (Vec<u8>, Option<u64>);

/// A mock store. Initially, key `a` holds a string and key `n` holds a number with a TTL.
struct MockKeys {
    /// The keys that were changed. `None` marks a deletion.
    written: BTreeMap<Vec<u8>, Option<MockEntry>>,
    /// The remaining amount of work that the request may do, in bytes copied.
    budget: usize,
}

impl MockKeys {
    fn with_budget(budget: usize) -> MockKeys {
        MockKeys {
            written: BTreeMap::new(),
            budget,
        }
    }

    fn request(&mut self) -> Request<'_> {
        Request {
            keys: self,
            // An arbitrary Unix time. Expiry uses a separate clock, `now`.
            received_at_ms: 1_000,
            database: 0,
        }
    }

    fn find(&self, key: &[u8]) -> Option<MockEntry> {
        match (self.written.get(key), key) {
            (Some(written), _) => written.clone(),
            (_, b"a") => Some(("text".into(), None)),
            (_, b"n") => Some(("7".into(), Some(9_000))),
            _ => None,
        }
    }
}

impl KeyAccess for MockKeys {
    fn now(&self) -> u64 {
        2_000
    }

    fn get(&mut self, key: &[u8]) -> RedisResult<Option<Entry>> {
        Ok(self.find(key).map(|(value, expires)| Entry {
            value,
            revision: 1,
            expires,
        }))
    }

    fn list(&mut self, prefix: &[u8]) -> RedisResult<Vec<Vec<u8>>> {
        let mut keys = text_samples(&["a", "n"]);
        keys.retain(|key| key.starts_with(prefix) && self.find(key).is_some());
        Ok(keys)
    }

    fn put(&mut self, key: &[u8], value: &[u8], expires: Option<u64>, _: Event) -> RedisResult<()> {
        assert!(!key.is_empty() && expires.is_none_or(|expires_at| expires_at > self.now()));
        self.charge(value.len())?;
        self.written
            .insert(key.into(), Some((value.into(), expires)));
        Ok(())
    }

    fn delete(&mut self, key: &[u8], _: Event) -> RedisResult<()> {
        self.find(key).expect("the key must exist");
        self.written.insert(key.into(), None);
        Ok(())
    }

    fn set_expiry(&mut self, key: &[u8], expires: Option<u64>, event: Event) -> RedisResult<()> {
        let (value, _) = self.find(key).expect("the key must exist");
        self.put(key, &value, expires, event)
    }

    fn publish(&mut self, _: &[u8], message: &[u8]) -> RedisResult<()> {
        self.charge(message.len())
    }

    fn charge(&mut self, bytes: usize) -> RedisResult<()> {
        self.budget = self.budget.checked_sub(bytes).ok_or(BUDGET_EXCEEDED)?;
        Ok(())
    }
}
