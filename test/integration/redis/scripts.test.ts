// Tests Lua scripts: the available libraries, the cost budget, and determinism across replicas. Every replica runs each
// script, so a script is limited by a deterministic count of its work, the cost budget, instead of a timeout.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { MiB } from '../../../ts/base/limits.js';
import { ProcessCluster } from '../../support/process-cluster.js';
import { collectMessages, HOST, redisTest, sendInlineCommands } from '../../support/redis.js';

/** Lua expression lists, each with the reply to a script that returns it as a table. */
const EXPRESSION_CASES: readonly (readonly [expression: string, result: unknown])[] = [
  ['KEYS[1], ARGV[1], 3.9, true, false, {ok = "fine"}, nil, 1', ['k', 'v', 3, 1, null, 'fine']],
  [
    'redis.call("set", "k", 2^53).ok, redis.call("get", "k"), redis.call("keys", "[j-l]*")',
    ['OK', '9007199254740992', ['k']],
  ],
  ['pcall(redis.call, "eval", "", 0)', [null, "ERR Unknown Redis command called from script: 'eval'"]],
  ['redis.call("rpush", "long", ("x"):rep(7990):byte(1, -1)), redis.call("del", "long")', [7990, 1]],
  ['cjson.encode(cjson.decode([[{"a":[1,2.5,null,"x"]}]]))', ['{"a":[1,2.5,null,"x"]}']],
  ['cjson.encode({"a/\\n\\1", {}, [4] = true}), #cjson.encode("\\255")', ['["a\\/\\n\\u0001",{},null,true]', 3]],
  ['cmsgpack.pack({1, -200, {a = true}}, {}):byte(1, -1)', [0x93, 1, 0xd1, 0xff, 0x38, 0x81, 0xa1, 97, 0xc3, 0x90]],
  [
    'cjson.encode({cmsgpack.unpack(cmsgpack.pack(0.1, 1.5, -2^40, 2^53, {[2] = "b"}))})',
    ['[0.1,1.5,-1099511627776,9007199254740992,[null,"b"]]'],
  ],
  ['cmsgpack.unpack("\\147\\1\\192\\3")[3], cmsgpack.unpack_one("abc", 1)', [3, 2, 98]],
  ['cmsgpack.unpack_limit("abc", 5, 1)', [-1, 98, 99]],
  ['pcall(cmsgpack.unpack, "\\221\\255\\255\\255\\255"), (pcall(cmsgpack.unpack, "\\129\\192\\1"))', [null, null]],
  ['bit.tohex(bit.bxor(-1, 255)), redis.sha1hex(""):sub(1, 4), math.pow(2, 10)', ['ffffff00', 'da39', 1024]],
  ['("key = 12"):find("(%a+)%s*=%s*()(%d-)$")', [1, 8, 'key', 7, '12']],
  ['("f(a(b))c"):match("%b()"), ("a]-"):match("[]-]+"), ("a.b"):find(".", 1, true)', ['(a(b))', ']-', 2, 2]],
  ['("ab cd"):gsub("%f[%w](%w)(%w)", "%2%1%%")', ['ba% dc%', 2]],
  ['(("abc"):gsub("b*", "-")), ("abc"):gsub(".", {a = 1})', ['-a--c-', '1bc', 3]],
  [
    '("%5d|%-5s|%05.1f|%#x|%c|%.2s|%g|%s|%i%%"):format(3.9, "a", 2.25, 255, 65, "xyz", 1e20, 0.1, "0x10")',
    ['    3|a    |002.2|0xff|A|xy|1e+20|0.1|16%'],
  ],
  [
    '("%#.2g|%.2g|%G|%+08g|%g|%g|%#g|%.0g"):format(99.9, 105, 1.5e-5, 0.25, 1200, 0, -2, 0.00012)',
    ['1.0e+02|1e+02|1.5E-05|+0000.25|1200|0|-2.00000|0.0001'],
  ],
  ['("%q"):format("a\\n\\0\\""), (pcall(string.format, "%100d", 1))', ['"a\\\n\\000\\""', null]],
];

redisTest('a script can use the libraries that Redis provides, and cannot escape its sandbox', async ({ redis }) => {
  for (const [expression, result] of EXPRESSION_CASES)
    assert.deepEqual(await redis.eval(`return {${expression}}`, 1, 'k', 'v'), result, expression);
  for (const name of ['os', 'io', 'debug', 'require', 'loadstring', 'dofile', 'getfenv', 'coroutine'])
    await assert.rejects(redis.eval(`return ${name}`, 0), /nonexistent global/);
  for (const source of ['\x1bLuaQ', '('.repeat(9_999)])
    await assert.rejects(redis.script('LOAD', source), /Error compiling/);
  await assert.rejects(redis.eval('local function f() table.sort({1, 2}, f) end f()', 0), /stack overflow/);
  await assert.rejects(redis.eval_ro('redis.call("del", "k")', 0), /read-only/);
  await assert.rejects(redis.eval_ro('#!lua\nreturn 1', 0), /no-writes/);
  assert.equal(await redis.eval_ro('#!lua flags=no-writes\nreturn 1', 0), 1);
  // Changes to libraries and globals must not be visible to the next script.
  await redis.eval('string.upper = nil rawset(_G, "left", 1)', 0);
  assert.deepEqual(await redis.eval('return {("a"):upper(), rawget(_G, "left")}', 0), ['A']);
});

/** Expressions whose results C leaves to the processor, the compiler or the C library. */
const PLATFORM_CASES: readonly (readonly [expression: string, result: unknown])[] = [
  ['0/0 .. "", -(0/0) .. "", ("%f %5G"):format(0/0, -(0/0)), -1/0 .. ""', ['nan', 'nan', 'nan   NAN', '-inf']],
  ['cmsgpack.pack(0/0) == cmsgpack.pack(-(0/0))', [1]],
  ['("%d %d %d"):format(1e30, -1e30, 0/0)', ['9223372036854775807 -9223372036854775808 0']],
  ['("%x %x %#d %05s"):format(-1, 1e30, 1, "a")', ['ffffffffffffffff ffffffffffffffff 1     a']],
  ['("abc"):sub(2, 1e30), ("abc"):sub(1e30), select(2, math.frexp(1/0))', ['bc', '', 0]],
  ['(select(2, pcall(math.fmod)):match("#%d")), (select(2, pcall(math.ldexp)):match("#%d"))', ['#1', '#1']],
];

redisTest('the result of a script does not depend on the platform', async ({ redis }) => {
  for (const [expression, result] of PLATFORM_CASES)
    assert.deepEqual(await redis.eval(`return {${expression}}`, 0), result, expression);
  // The operator `^` must use the same portable Rust code as `math.pow`. The C library's `pow` differs from that code
  // in the last bit for some of these numbers.
  const powers = 'for i = 1, 5000 do local x = 1 + i / 1e6 if x ^ 360 ~= math.pow(x, 360) then return i end end';
  assert.equal(await redis.eval(powers, 0), null);
});

const OVER_BUDGET = /set cost-budget|too much memory/;
/** The default budget would take long to use up. */
const SMALL_BUDGET = { unrestricted: 64 * MiB };

/** Scripts that would use unbounded or excessive time or memory. */
const ENDLESS_SCRIPTS = [
  'while true do end',
  'while true do pcall(function() while true do end end) end',
  'local function f() while true do end end xpcall(f, f)',
  'local s = "x" pcall(function() while true do s = s .. s end end)',
  'local t = {} while true do t = {t} end',
  'local s = ("x"):rep(1e6) while true do local _ = s .. "x" end',
  'string.rep("", 2^31 - 1)',
  'table.insert({}, -2^31, 1)',
  'string.find(("a"):rep(99), ("a*"):rep(30) .. "b")',
  'local t = {} for i = 1, 60 do t = {t, t} end return t',
  'while true do redis.pcall("incr", "n") end',
];

redisTest(
  'a script that exceeds its cost budget is aborted without side effects',
  async ({ store, redis, newClient }) => {
    await store.cluster.setCostBudgets(SMALL_BUDGET);
    const subscriber = newClient();
    await subscriber.subscribe('c');
    const firstMessage = collectMessages(subscriber, 1);
    for (const source of ENDLESS_SCRIPTS)
      await assert.rejects(
        redis.eval(`redis.call("incr", "n") redis.call("publish", "c", "undone") ${source}`, 0),
        OVER_BUDGET,
        source,
      );
    assert.equal(await redis.eval('redis.call("publish", "c", "done") return redis.call("incr", "n")', 0), 1);
    assert.deepEqual(await firstMessage, ['c done']);
  },
);

/** Scripts that run few instructions, each of which is expensive. */
const EXPENSIVE_SCRIPTS = [
  'local s = ("\\0"):rep(900) local t = s .. "a" for i = 1, 1e5 do local _ = s < t end',
  'local n = 1e308 for i = 1, 2e5 do local _ = n .. n .. n .. n end',
  'for i = 1, 5e4 do string.format("%.99f", 1e308) end',
  'local s = "1." .. ("7"):rep(900) for i = 1, 1e5 do local _ = s + s end',
  'local t = {} for i = 1, 98 do t = setmetatable({}, {__index = t}) end for i = 1, 5e5 do local _ = t.x end',
  'local t = {} for i = 1, 1e4 do t[2^52 + i * 2^32 + 2^20 - i] = 1 end',
  `local a return ${'a or '.repeat(13_000)} a`,
  'cmsgpack.unpack(("a"):rep(1e6))',
  'local s, t = ("a"):rep(1e6), {} for i = 1, 1e4 do t[i] = s end cmsgpack.pack(t)',
  `cjson.decode('[' .. ('{"":0},'):rep(1e5) .. '0]')`,
];

redisTest(
  'expensive instructions count towards the cost budget, and a large argument alone does not exhaust it',
  async ({ store, redis }) => {
    await store.cluster.setCostBudgets(SMALL_BUDGET);
    for (const source of EXPENSIVE_SCRIPTS)
      await assert.rejects(redis.eval(source, 0), OVER_BUDGET, source.slice(0, 99));
    // Lua hashes only every second byte of a string this long. These strings differ only in the other bytes, so they
    // collide in its string table.
    const colliding = Array.from({ length: 500 }, (_, i) => `${[...`${i}`].join('a')}a`.padStart(5_000, 'a'));
    await assert.rejects(redis.eval('return 1', 0, ...colliding), OVER_BUDGET);
    // Each published message is recorded together with the script's key, so a long key makes it expensive.
    const publishLoop = 'for i = 1, 2e4 do redis.call("publish", "c", "") end';
    await assert.rejects(redis.eval(publishLoop, 1, 'k'.repeat(4_096)), OVER_BUDGET);
    assert.equal(await redis.eval('for i = 1, 1e6 do end return #ARGV[1]', 0, 'x'.repeat(1e6)), 1e6);
  },
);

redisTest('FLUSHDB deletes more than 100,000 keys on its own, and names that limit in a script', async ({ redis }) => {
  for (let part = 0; part < 101; part++)
    await redis.mset(Array.from({ length: 1_000 }, (_, i) => [`${part}/${i}`, '']).flat());
  await assert.rejects(redis.eval('return redis.call("flushdb")', 0), /limit of 100,000 keys/);
  assert.deepEqual([await redis.flushdb(), await redis.dbsize()], ['OK', 0]);
});

redisTest('the size of a source is limited, but does not count for each call', async ({ redis }) => {
  const tooLarge = 'return 1 --'.padEnd(513 * 1024, 'x');
  await assert.rejects(redis.script('LOAD', tooLarge), /maximum allowed size/);
  assert.deepEqual(await redis.script('EXISTS', createHash('sha1').update(tooLarge).digest('hex')), [0]);
  const sha1 = String(await redis.script('LOAD', 'return redis.call("incr", "n") --'.padEnd(64 * 1024, 'x')));
  const transaction = redis.multi();
  for (let i = 0; i < 100; i++) transaction.evalsha(sha1, 0);
  assert.deepEqual((await transaction.exec())?.at(-1), [null, 100]);
});

redisTest('a script that uses up its budget does not make later requests fail', async ({ port }) => {
  const expensive = `eval "local s = ('x'):rep(1e4) while true do s = s .. s end" 0`;
  const replies = await sendInlineCommands(port, expensive, expensive, 'eval "return 7" 0', 'append a ""');
  assert.match(replies, /^-ERR .* -ERR .* :7 :0$/);
});

redisTest('a cached script costs as much as a newly compiled one', async ({ store, redis }) => {
  await store.cluster.setCostBudgets(SMALL_BUDGET);
  // The budget covers compiling this script once, but not twice.
  const source = `local a return ${'a or '.repeat(4_500)} 1`;
  assert.equal(await redis.eval(source, 0), 1);
  await assert.rejects(redis.multi().eval(source, 0).eval(source, 0).exec(), OVER_BUDGET);
  await assert.rejects(redis.multi().script('LOAD', source).script('LOAD', source).exec(), OVER_BUDGET);
});

/**
 * A script that stores everything in which two interpreters could differ: iteration order, addresses, leftover state,
 * random numbers, memory use and time.
 */
const NONDETERMINISM_PROBE = `local t, seen = {}, {}
  for i = 1, 200 do t[{}] = i t[function() end] = -i t['k' .. i] = i end
  for key, i in pairs(t) do seen[#seen + 1] = i .. tostring(key) end
  string.runs = (string.runs or 0) + 1
  redis.call('append', 'seen', table.concat(seen) .. string.runs .. math.random() .. collectgarbage('count') .. redis.call('time')[2])`;

test('a script has the same effect on every replica, regardless of the scripts that ran there before', async (t) => {
  const cluster = await ProcessCluster.start({ flags: ['--redis-listen', `${HOST}:0`] });
  t.after(() => cluster.stop());
  await cluster.waitForMembership();
  const leader = await cluster.leader();
  const port = Number(/"redis":"[\d.]+:(\d+)/.exec(cluster.log(leader))?.[1]);
  // `$-1` is the nil reply of a script that returns nothing.
  const run = async (): Promise<void> =>
    assert.equal(await sendInlineCommands(port, `eval ${JSON.stringify(NONDETERMINISM_PROBE)} 0`), '$-1');
  const client = await cluster.client(cluster.endpoints, { timeoutMs: 30_000 });
  await run();
  // `compact` discards the log so far. A follower that restarts afterwards does not replay the first run, so its
  // interpreter, unlike the others, has never run the script.
  await client.compact();
  await cluster.kill((leader % 3) + 1);
  await cluster.start((leader % 3) + 1);
  await run();
  const entry = await client.as('utf8', 'utf8').getEntry('seen');
  const query = `consistency=stale&minRevision=${entry?.revision}&timeout=30000`;
  for (const endpoint of cluster.endpoints) {
    const response = await fetch(`http://${endpoint}/v1/kv/seen?${query}`);
    assert.equal(await response.text(), entry?.value);
  }
});
