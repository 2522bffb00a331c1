// The Redis commands on keys that the state machine executes (native/redis/src): how many arguments each takes, which
// of them are keys, and whether it writes. The Redis listener and the native client both route by this table.

/** Selects keys from a command's words, the first of which is its name. It accepts malformed commands too. */
export type KeySelector = <Word extends Uint8Array>(args: readonly Word[]) => Word[];

export interface RedisCommandSpec {
  /** The number of words, including the name. A negative arity gives the minimum, as in Redis. */
  readonly arity: number;
  readonly isWrite: boolean;
  /** All keys that the command names. */
  readonly keys: KeySelector;
  /** Those of `keys` that it may change. */
  readonly writtenKeys: KeySelector;
  /** True if the command can use keys that it does not name, so that the state machine has to check the rights. */
  readonly hasUndeclaredKeys?: true;
}

/** Returns an option or a number as lower-case text. No valid one is as long as the 32 bytes that are decoded. */
const textOf = (word: Uint8Array | undefined): string =>
  String.fromCharCode(...(word?.subarray(0, 32) ?? [])).toLowerCase();

function between(start: number, end?: number): KeySelector {
  return (args) => args.slice(start, end);
}

/** The keys follow their number, which is at `index`. */
function countedAt(index: number): KeySelector {
  return (args) => args.slice(index + 1, index + 1 + Math.max(0, Number(textOf(args[index])) || 0));
}

function both(a: KeySelector, b: KeySelector): KeySelector {
  return (args) => [...a(args), ...b(args)];
}

const none: KeySelector = () => [];
const [first, second, firstTwo, all] = [between(1, 2), between(2, 3), between(1, 3), between(1)];
const keysOfPairs: KeySelector = (args) => args.filter((_, i) => i % 2 === 1);

/** The positions of the arguments of XREAD and XREADGROUP. */
export interface StreamReadLayout {
  /** The index of the value of BLOCK, if there is one. */
  readonly timeoutIndex: number | undefined;
  /** The index of the group's name, if there is one. */
  readonly groupIndex: number | undefined;
  readonly keysIndex: number;
  readonly idsIndex: number;
}

export function streamReadLayout(args: readonly Uint8Array[]): StreamReadLayout {
  let timeoutIndex: number | undefined;
  let groupIndex: number | undefined;
  let index = 1;
  while (index < args.length) {
    const option = textOf(args[index++]);
    if (option === 'streams') break;
    if (option === 'block') timeoutIndex = index;
    if (option === 'group') groupIndex = index;
    if (option !== 'noack') index += option === 'group' ? 2 : 1;
  }
  return { timeoutIndex, groupIndex, keysIndex: index, idsIndex: index + (Math.max(0, args.length - index) >> 1) };
}

const streamKeys: KeySelector = (args) => {
  const { keysIndex, idsIndex } = streamReadLayout(args);
  return args.slice(keysIndex, idsIndex);
};

/** The key of the last STORE option of SORT. */
const sortDestination: KeySelector = (args) => {
  let found = args.length;
  for (let index = 2; index < args.length; index++) {
    const option = textOf(args[index]);
    if (option === 'store') found = ++index;
    else if (option === 'by' || option === 'get') index++;
    else if (option === 'limit') index += 2;
  }
  return args.slice(found, found + 1);
};

const read = (arity: number, keys = first): RedisCommandSpec => ({ arity, isWrite: false, keys, writtenKeys: none });

function write(arity: number, keys = first, writtenKeys = keys): RedisCommandSpec {
  return { arity, isWrite: true, keys, writtenKeys };
}

const GENERIC_COMMANDS = {
  type: read(2),
  exists: read(-2, all),
  touch: read(-2, all),
  ttl: read(2),
  pttl: read(2),
  expiretime: read(2),
  pexpiretime: read(2),
  del: write(-2, all),
  unlink: write(-2, all),
  delex: write(-2),
  rename: write(3, firstTwo),
  renamenx: write(3, firstTwo),
  copy: write(-3, firstTwo, second),
  expire: write(-3),
  pexpire: write(-3),
  expireat: write(-3),
  pexpireat: write(-3),
  persist: write(2),
  sort: { ...write(-2, both(first, sortDestination), sortDestination), hasUndeclaredKeys: true as const },
  sort_ro: { ...read(-2), hasUndeclaredKeys: true as const },
};

const STRING_COMMANDS = {
  get: read(2),
  strlen: read(2),
  mget: read(-2, all),
  getrange: read(4),
  substr: read(4),
  set: write(-3),
  setnx: write(3),
  setex: write(4),
  psetex: write(4),
  getset: write(3),
  getdel: write(2),
  getex: write(-2),
  mset: write(-3, keysOfPairs),
  msetnx: write(-3, keysOfPairs),
  append: write(3),
  setrange: write(4),
  incr: write(2),
  decr: write(2),
  incrby: write(3),
  decrby: write(3),
  incrbyfloat: write(3),
  getbit: read(3),
  bitcount: read(-2),
  bitpos: read(-3),
  bitfield_ro: read(-2),
  setbit: write(4),
  bitfield: write(-2),
  bitop: write(-4, between(2), second),
};

const HASH_COMMANDS = {
  hget: read(3),
  hmget: read(-3),
  hgetall: read(2),
  hkeys: read(2),
  hvals: read(2),
  hlen: read(2),
  hexists: read(3),
  hstrlen: read(3),
  hrandfield: read(-2),
  hscan: read(-3),
  hset: write(-4),
  hmset: write(-4),
  hsetnx: write(4),
  hdel: write(-3),
  hincrby: write(4),
  hincrbyfloat: write(4),
};

const LIST_COMMANDS = {
  llen: read(2),
  lindex: read(3),
  lrange: read(4),
  lpos: read(-3),
  lpush: write(-3),
  rpush: write(-3),
  lpushx: write(-3),
  rpushx: write(-3),
  lpop: write(-2),
  rpop: write(-2),
  linsert: write(5),
  lset: write(4),
  lrem: write(4),
  ltrim: write(4),
  lmove: write(5, firstTwo),
  rpoplpush: write(3, firstTwo),
  lmpop: write(-4, countedAt(1)),
  blpop: write(-3, between(1, -1)),
  brpop: write(-3, between(1, -1)),
  blmove: write(6, firstTwo),
  brpoplpush: write(4, firstTwo),
  blmpop: write(-5, countedAt(2)),
};

const SET_COMMANDS = {
  scard: read(2),
  sismember: read(3),
  smismember: read(-3),
  smembers: read(2),
  srandmember: read(-2),
  sscan: read(-3),
  sinter: read(-2, all),
  sunion: read(-2, all),
  sdiff: read(-2, all),
  sintercard: read(-3, countedAt(1)),
  sadd: write(-3),
  srem: write(-3),
  spop: write(-2),
  smove: write(4, firstTwo),
  sinterstore: write(-3, all, first),
  sunionstore: write(-3, all, first),
  sdiffstore: write(-3, all, first),
};

const SORTED_SET_COMMANDS = {
  zcard: read(2),
  zscore: read(3),
  zmscore: read(-3),
  zrank: read(3),
  zrevrank: read(3),
  zcount: read(4),
  zlexcount: read(4),
  zrange: read(-4),
  zrevrange: read(-4),
  zrangebyscore: read(-4),
  zrevrangebyscore: read(-4),
  zrangebylex: read(-4),
  zrevrangebylex: read(-4),
  zrandmember: read(-2),
  zscan: read(-3),
  zinter: read(-3, countedAt(1)),
  zunion: read(-3, countedAt(1)),
  zdiff: read(-3, countedAt(1)),
  zintercard: read(-3, countedAt(1)),
  zadd: write(-4),
  zincrby: write(4),
  zrem: write(-3),
  zremrangebyrank: write(4),
  zremrangebyscore: write(4),
  zremrangebylex: write(4),
  zpopmin: write(-2),
  zpopmax: write(-2),
  zmpop: write(-4, countedAt(1)),
  zrangestore: write(-5, firstTwo, first),
  zinterstore: write(-4, both(first, countedAt(2)), first),
  zunionstore: write(-4, both(first, countedAt(2)), first),
  zdiffstore: write(-4, both(first, countedAt(2)), first),
  bzpopmin: write(-3, between(1, -1)),
  bzpopmax: write(-3, between(1, -1)),
  bzmpop: write(-5, countedAt(2)),
};

const STREAM_COMMANDS = {
  xlen: read(2),
  xrange: read(-4),
  xrevrange: read(-4),
  xread: read(-4, streamKeys),
  xpending: read(-3),
  'xinfo|stream': read(-3, second),
  'xinfo|groups': read(3, second),
  'xinfo|consumers': read(4, second),
  xadd: write(-5),
  xdel: write(-3),
  xtrim: write(-4),
  xsetid: write(-3),
  xreadgroup: write(-7, streamKeys),
  xack: write(-4),
  xclaim: write(-6),
  xautoclaim: write(-6),
  'xgroup|create': write(-5, second),
  'xgroup|setid': write(-5, second),
  'xgroup|destroy': write(4, second),
  'xgroup|createconsumer': write(5, second),
  'xgroup|delconsumer': write(5, second),
};

/** The commands by lower-case name. A subcommand is named like `xgroup|create`. */
export const REDIS_COMMANDS = {
  ...GENERIC_COMMANDS,
  ...STRING_COMMANDS,
  ...HASH_COMMANDS,
  ...LIST_COMMANDS,
  ...SET_COMMANDS,
  ...SORTED_SET_COMMANDS,
  ...STREAM_COMMANDS,
} as const;

/** Returns the entry for the command that `args` names, or undefined if there is none. The arity is not checked. */
export function redisCommandSpec(args: readonly Uint8Array[]): RedisCommandSpec | undefined {
  const table: Readonly<Record<string, RedisCommandSpec>> = REDIS_COMMANDS;
  const name = textOf(args[0]);
  if (name.includes('|')) return undefined;
  return table[Object.hasOwn(table, name) ? name : `${name}|${textOf(args[1])}`];
}
