// Generates random Redis commands from templates. In a template, `[a]` is optional, `(a|b)` is a choice, `{a}` repeats,
// and a lower-case word is a placeholder. Commands are separated by semicolons or line breaks.
//
// The effect of a command must not depend on time or chance. So TTLs are long, stream IDs are explicit, streams are
// trimmed exactly, and SPOP takes all members or none. Numbers are binary fractions, which both servers print alike.
import type { Prng } from '../../../../ts/simulation/prng.js';

const GENERIC = `
  (DEL|UNLINK|PERSIST|TYPE|TTL|PTTL) key; (EXISTS|TOUCH|MGET) key key; (RENAME|RENAMENX) key key; COPY key key [REPLACE]
  MOVE key (0|5); MEMORY USAGE key [SAMPLES index]
  (EXPIRE|PEXPIRE) key (9000000|-1) [(NX|XX)]; SET other value [(NX|XX)] [GET] [KEEPTTL]; (GET|STRLEN|GETDEL|INCR) key
  (RPUSH|SADD) other member; (HSET|ZADD) other 1 member; DBSIZE; KEYS *`;
const SORT = 'SORT key [LIMIT index index] [GET #] [(ASC|DESC)] ALPHA [STORE other]; SORT_RO key [DESC]';
const COMBINE = '2 key (key|other) [WEIGHTS weight weight] [AGGREGATE (SUM|MIN|MAX)]';
const RANGE = '(index index|bound bound BYSCORE [LIMIT index index]) [REV]';

/** The first command of each family adds data, and is chosen more often. */
const FAMILIES = {
  strings: `
    SET key value [(NX|XX)] [GET] [(KEEPTTL|EX 9000)]; (SETNX|GETSET|APPEND) key value; (SETEX|PSETEX) key 9000000 value
    (MSET|MSETNX) key value key value; GETEX key [(PERSIST|EX 9000)]; (GETRANGE|SUBSTR) key index index; (INCR|DECR) key
    SETRANGE key count value; (INCRBY|DECRBY) key index; INCRBYFLOAT float score`,
  bits: `
    SETBIT key count (0|1); GETBIT key count; BITCOUNT key [index index [(BIT|BYTE)]]; SET key value
    BITPOS key (0|1) [index [index [(BIT|BYTE)]]]; BITOP (AND|OR|XOR) key key [key]; BITOP NOT key key
    BITFIELD key {[OVERFLOW (WRAP|SAT|FAIL)] (GET width count|(SET|INCRBY) width (count|#2) index)}
    BITFIELD_RO key GET width count`,
  HyperLogLog: 'PFADD key {member}; PFADD key [value]; (PFCOUNT|PFMERGE) key [key] [key]',
  hashes: `
    (HSET|HMSET) key {member value}; HSETNX key member value; (HGET|HEXISTS|HSTRLEN) key member; (HDEL|HMGET) key {member}
    (HGETALL|HKEYS|HVALS|HLEN) key; HINCRBY key member index; HINCRBYFLOAT key float score
    HRANDFIELD key [index [WITHVALUES]]; HSCAN key 0 COUNT 100000 [MATCH *1*]`,
  lists: `
    (LPUSH|RPUSH) key {member}; (LPUSHX|RPUSHX) key {member}; (LPOP|RPOP) key [count]; LLEN key; LINDEX key index
    (LRANGE|LTRIM) key index index; (LSET|LREM) key index member; LINSERT key (BEFORE|AFTER) member value
    LPOS key member [RANK (1|2|-1|-2)] [COUNT count] [MAXLEN count]; RPOPLPUSH key key; LMOVE key key side side
    (LMPOP|BLMPOP 1) 2 key key side [COUNT count]; (BLPOP|BRPOP|BRPOPLPUSH) key key 1; BLMOVE key key side side 1; ${SORT}`,
  sets: `
    SADD key {member}; (SREM|SMISMEMBER) key {member}; SISMEMBER key member; (SCARD|SMEMBERS) key; SMOVE key key member
    (SINTER|SUNION|SDIFF) key [key] [key]; (SINTERSTORE|SUNIONSTORE|SDIFFSTORE) key key [key]; SRANDMEMBER key [index]
    SINTERCARD 2 key key [LIMIT count]; SPOP key (0|0|100000); SSCAN key 0 COUNT 100000 [MATCH *1*]; ${SORT}`,
  'sorted sets': `
    ZADD key [CH] {score member}; ZADD key [(NX|XX)] [(GT|LT)] [CH] (INCR score member|{score member})
    ZINCRBY key score member; (ZREM|ZMSCORE) key {member}; ZSCORE key member; (ZRANK|ZREVRANK) key member [WITHSCORE]; ZCARD key
    (ZCOUNT|ZREMRANGEBYSCORE) key bound bound; ZREMRANGEBYRANK key index index; ZREVRANGE key index index [WITHSCORES]
    (ZRANGEBYSCORE|ZREVRANGEBYSCORE) key bound bound [WITHSCORES] [LIMIT index index]; ZRANGE key ${RANGE} [WITHSCORES]
    ZRANGESTORE key key ${RANGE}; (ZPOPMIN|ZPOPMAX) key [count]; (ZMPOP|BZMPOP 1) 2 key key (MIN|MAX) [COUNT count]
    (BZPOPMIN|BZPOPMAX) key key 1; (ZUNION|ZINTER) ${COMBINE} [WITHSCORES]; (ZUNIONSTORE|ZINTERSTORE) key ${COMBINE}
    ZDIFF 2 key key [WITHSCORES]; ZDIFFSTORE key 2 key key; ZINTERCARD 2 key key [LIMIT count]
    ZRANDMEMBER key [index [WITHSCORES]]; ZSCAN key 0 COUNT 100000 [MATCH *1*]; ${SORT}`,
  'lexicographic ranges': `
    ZADD key {1 member}; (ZLEXCOUNT|ZREMRANGEBYLEX) key lex lex; (ZRANGEBYLEX|ZREVRANGEBYLEX) key lex lex [LIMIT index index]
    (ZRANGE|ZRANGESTORE key) key lex lex BYLEX [REV] [LIMIT index index]`,
  streams: `
    XADD key next {member value}; XADD key [NOMKSTREAM] [(MAXLEN [=] count|MINID id)] (next|id) member value; XLEN key
    (XRANGE|XREVRANGE) key edge edge [COUNT count]; XDEL key {id}; XTRIM key (MAXLEN [=] count|MINID id)
    XREAD [COUNT count] STREAMS (key (id|$)|key key id id); XINFO STREAM key
    XSETID key future [ENTRIESADDED count] [MAXDELETEDID id]`,
  'consumer groups': `
    XADD key next member value; XGROUP CREATE key group (0|$|id) [MKSTREAM] [ENTRIESREAD count]; XGROUP CREATE key group 0
    XGROUP (SETID key group (0|$|id) [ENTRIESREAD count]|DESTROY key group|(CREATECONSUMER|DELCONSUMER) key group consumer)
    XREADGROUP GROUP group consumer [COUNT count] STREAMS key >; XACK key group {id}; (XDEL key {id}|XTRIM key MINID id)
    XREADGROUP GROUP group consumer [COUNT count] [NOACK] STREAMS (key (0|id)|key key > (>|id))
    XPENDING key group [[IDLE idle] edge edge count [consumer]]
    XCLAIM key group consumer idle {id} [(IDLE 90000000|TIME 1000)] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]
    XAUTOCLAIM key group consumer idle edge [COUNT count] [JUSTID]
    XINFO (GROUPS key|CONSUMERS key group|STREAM key FULL [COUNT count])`,
};

export type Family = keyof typeof FAMILIES;
export const FAMILY_NAMES = Object.keys(FAMILIES) as Family[];
export const KEYS = ['a', 'm', 'z', 'other'];
/** Every upper-case word of the templates. */
export const KEYWORDS = new Set([GENERIC, ...Object.values(FAMILIES)].join(' ').match(/[A-Z_]+/g));

export class CommandGenerator {
  readonly #prng: Prng;
  readonly #templates: string[];
  /** The number of distinct members. With the padding, it decides how deep the trees become. */
  readonly #size: number;
  readonly #padding: number;
  #streamTime = 1;

  constructor(prng: Prng, family: Family) {
    this.#prng = prng;
    this.#templates = templatesOf(FAMILIES[family]);
    this.#size = prng.pick([4, 12, 60, 600]);
    this.#padding = prng.pick([0, 0, 10, 150]);
  }

  next(): string[] {
    const prng = this.#prng;
    const templates = prng.chance(0.08) ? templatesOf(GENERIC) : this.#templates;
    const words = this.#expand(prng.pick(prng.chance(0.25) ? this.#templates.slice(0, 1) : templates));
    return words.map((word) => this.#placeholders[word]?.() ?? word);
  }

  #expand(template: string): string[] {
    const prng = this.#prng;
    const repetitions = 1 + prng.below(prng.chance(0.5) ? 3 : this.#size / 3);
    let text = template.replace(/\{(.*?)\}/g, (_, part) => `${part} `.repeat(repetitions));
    while (/[[(]/.test(text))
      text = text
        .replace(/\[([^[\]()]*)\]/g, (_, part) => (prng.chance(0.4) ? part : ''))
        .replace(/\(([^[\]()]*)\)/g, (_, choices: string) => prng.pick(choices.split('|')));
    return text.trim().split(/ +/);
  }

  readonly #count = (): number => this.#prng.below(this.#prng.pick([4, this.#size]));
  readonly #index = (): number => (this.#prng.chance(0.6) ? this.#count() : -1 - this.#count());
  readonly #score = (): string => (this.#prng.chance(0.03) ? this.#pick('inf', '-inf') : `${this.#index() / 4}`);
  readonly #id = (): string => `${Math.max(0, this.#streamTime - this.#count())}${this.#pick('', '-0', '-1')}`;
  readonly #pick = (...choices: string[]): string => this.#prng.pick(choices);

  readonly #member = (): string => {
    const number = this.#prng.below(this.#size);
    if (this.#padding === 0) return `${number - 2}`;
    // A few members are larger than a page.
    const length = this.#padding * (number % 50 === 3 ? 20 : number % 3);
    return number === 0 ? '' : `${number}${'\xff'.repeat(number % 2)}${'x'.repeat(length)}`;
  };

  readonly #placeholders: Readonly<Record<string, () => string>> = {
    key: () => (this.#prng.chance(0.03) ? 'other' : this.#pick('a', 'a', 'm', 'z')),
    member: this.#member,
    value: this.#member,
    count: () => `${this.#count()}`,
    index: () => `${this.#index()}`,
    side: () => this.#pick('LEFT', 'RIGHT'),
    width: () => this.#pick('u1', 'i1', 'u4', 'i5', 'u8', 'i16', 'u33', 'i40'),
    score: this.#score,
    weight: () => this.#pick('0', '1', '-1', '2'),
    bound: () => this.#pick('-inf', '+inf', this.#score(), this.#score(), `(${this.#score()}`),
    lex: () => this.#pick('-', '+', `[${this.#member()}`, `(${this.#member()}`),
    next: () => (this.#prng.chance(0.7) ? `${++this.#streamTime}-0` : `${this.#streamTime}-*`),
    future: () => `${++this.#streamTime}`,
    id: this.#id,
    edge: () => this.#pick('-', '+', this.#id(), `(${this.#id()}`),
    group: () => this.#pick('g', 'g', 'g', 'g2'),
    consumer: () => this.#pick('c', 'c2', 'd'),
    idle: () => this.#pick('0', '0', '9000000'),
  };
}

function templatesOf(text: string): string[] {
  return text.trim().split(/[;\n]/);
}
