//! Fuzzers for Redis commands, glob and Lua patterns, JSON and scripts.
//!
//! Reaches: json::decode

use std::collections::BTreeMap;

use super::lua::{Value, library};
use super::{Done, Entry, Event, Keys, Reply, Request, TOO_COSTLY, glob};
use crate::fuzz::{Decoder, Target, texts};

pub(crate) const REDIS: Target = &[
    // SETRANGE can create a value of the maximum size from a few bytes of input.
    Decoder::new("redis-command", || texts(COMMANDS), command).with_memory(2 << 20),
    Decoder::new(
        "glob",
        || texts(&["user:*:[a-c]? user:12:bx", "\\*[^x\\]]* *ab"]),
        |bytes| {
            let (pattern, text) = two_words(bytes);
            glob::matches(pattern, text)
                .then(|| assert!(text.starts_with(glob::prefix(pattern))))
                .is_some()
        },
    ),
    Decoder::new(
        "lua-pattern",
        || {
            texts(&[
                "^(%a+)=(%d*)%1$ ab=12ab",
                "%b()()[^%s,a-c]-%f[%w].? (x(y))--z",
            ])
        },
        pattern,
    ),
    Decoder::new(
        "cjson",
        || texts(&[r#"{"a":[1,-2.5e3,null],"\u00e9":true}"#, r#"[{},"x\n"]"#]),
        json,
    ),
];
/// Needs extra memory because the sandbox caches compiled scripts.
pub(crate) const SCRIPT: Decoder =
    Decoder::new("script", || texts(SCRIPTS), script).with_memory(4 << 20);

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

fn command(bytes: &mut [u8]) -> bool {
    let words: Vec<&[u8]> = bytes.split(|&byte| byte == b' ').collect();
    let mut keys = Few::new(4 * 1024);
    match keys.request().run(words[0], &words[1..]) {
        Ok(Reply::Error(_)) if !words[0].eq_ignore_ascii_case(b"eval") => {
            assert!(keys.written.is_empty())
        }
        Ok(reply) => return !resp(&reply).starts_with(b"-"),
        Err(_) => {}
    }
    false
}

/// Runs a script twice and checks that the results are identical. The second run uses the compile
/// cache, as another replica might.
fn script(source: &mut [u8]) -> bool {
    let run = || {
        let mut keys = Few::new(64 * 1024);
        let reply = keys.request().run(b"eval", &[source, b"1", b"n", b"word"]);
        reply.map(|reply| (resp(&reply), keys.written, keys.budget))
    };
    let done = run();
    assert_eq!(done, run());
    done.is_ok_and(|(reply, ..)| !reply.starts_with(b"-"))
}

fn pattern(bytes: &mut [u8]) -> bool {
    let (pattern, text) = two_words(bytes);
    let args = [
        Value::text(text),
        Value::text(pattern),
        Value::Number(0.0),
        Value::Boolean(false),
    ];
    let found = library(&mut Few::new(2 * 1024).request(), b"search", &args);
    if let Ok([Value::Number(from), Value::Number(to), ..]) = found.as_deref() {
        assert!(*from - 1.0 <= *to && *to <= text.len() as f64);
    }
    found.is_ok()
}

fn json(text: &mut [u8]) -> bool {
    let call =
        |name: &[u8], args: &[Value<'_>]| library(&mut Few::new(4 * 1024).request(), name, args);
    let Ok(value) = call(b"decode", &[Value::text(text)]) else {
        return false;
    };
    let again = call(b"encode", &value).and_then(|text| call(b"decode", &text));
    assert!(!matches!(again, Err(super::Fault::Error(_))));
    true
}

fn two_words(bytes: &[u8]) -> (&[u8], &[u8]) {
    let mut words = bytes.splitn(2, |&byte| byte == b' ');
    (
        words.next().unwrap_or_default(),
        words.next().unwrap_or_default(),
    )
}

fn resp(reply: &Reply) -> Vec<u8> {
    let mut out = Vec::new();
    reply.encode(true, &mut out);
    out
}

/// A value and its expiry time.
type Held = (Vec<u8>, Option<u64>);

/// A mock store with a small cost budget. Initially, key `a` holds a string and key `n` holds a
/// number with a TTL.
struct Few {
    written: BTreeMap<Vec<u8>, Option<Held>>,
    budget: usize,
}

impl Few {
    fn new(budget: usize) -> Few {
        Few {
            written: BTreeMap::new(),
            budget,
        }
    }

    fn request(&mut self) -> Request<'_> {
        Request {
            keys: self,
            arrived: 1_000,
        }
    }

    fn find(&self, key: &[u8]) -> Option<Held> {
        match (self.written.get(key), key) {
            (Some(written), _) => written.clone(),
            (_, b"a") => Some(("text".into(), None)),
            (_, b"n") => Some(("7".into(), Some(9_000))),
            _ => None,
        }
    }
}

impl Keys for Few {
    fn now(&self) -> u64 {
        2_000
    }

    fn get(&mut self, key: &[u8]) -> Done<Option<Entry>> {
        Ok(self.find(key).map(|(value, expires)| Entry {
            value,
            revision: 1,
            expires,
        }))
    }

    fn list(&mut self, prefix: &[u8]) -> Done<Vec<Vec<u8>>> {
        let mut keys = texts(&["a", "n"]);
        keys.retain(|key| key.starts_with(prefix) && self.find(key).is_some());
        Ok(keys)
    }

    fn put(&mut self, key: &[u8], value: &[u8], expires: Option<u64>, _: Event) -> Done<()> {
        assert!(!key.is_empty() && expires.is_none_or(|end| end > self.now()));
        self.spend(value.len())?;
        self.written
            .insert(key.into(), Some((value.into(), expires)));
        Ok(())
    }

    fn delete(&mut self, key: &[u8], _: Event) -> Done<()> {
        self.find(key).expect("the key must exist");
        self.written.insert(key.into(), None);
        Ok(())
    }

    fn prolong(&mut self, key: &[u8], expires: Option<u64>, event: Event) -> Done<()> {
        let (value, _) = self.find(key).expect("the key must exist");
        self.put(key, &value, expires, event)
    }

    fn publish(&mut self, _: &[u8], message: &[u8]) -> Done<()> {
        self.spend(message.len())
    }

    fn spend(&mut self, bytes: usize) -> Done<()> {
        self.budget = self.budget.checked_sub(bytes).ok_or(TOO_COSTLY)?;
        Ok(())
    }
}
