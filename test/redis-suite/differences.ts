/** The tests of the Redis suite that eraft does not pass. Maps each reason to substrings of the test names. */
export const DIFFERENCES: Readonly<Record<string, readonly string[]>> = {
  'values are limited to 1 MiB': ['Very big payload in GET/SET'],
  'a deadline is stored as a duration, so it can differ by a millisecond or more': ['PEXPIRETIME returns absolute'],
  'a blocked client is served after the write, not atomically with it': [
    'Linked LMOVEs',
    'Circular BRPOPLPUSH',
    'PUSH resulting from BRPOPLPUSH affect WATCH',
  ],
  'XREADGROUP reports a deleted stream as NOGROUP or WRONGTYPE, as Redis 7.2 does': [
    'Blocking XREADGROUP: key deleted',
    'Blocking XREADGROUP: key type changed',
    'Blocking XREADGROUP: flushed DB',
  ],
  'the test assumes that a command has blocked before the next one on another connection runs': [
    'Blocking XREAD: key type changed with SET',
  ],
  'a script may call a blocking command, which returns at once': ["Scripts can't run b", "Scripts can't run XREAD"],
  'scores are printed with the fewest digits, as in Redis 7.2': ['ZSCORE - ', 'ZMSCORE - '],
  'a stream has no radix tree, whose nodes determine approximate trimming in Redis': [
    "XADD with MAXLEN option and the '~' argument",
    'XADD with LIMIT delete entries no more than limit',
    'XDEL fuzz test',
    'XTRIM with MAXLEN option basic test',
    'XADD with LIMIT consecutive calls',
    'XTRIM with ~ is limited',
    'XTRIM with LIMIT delete entries no more than limit',
  ],
  'the command is not supported': ['MULTI with SAVE', 'MULTI with SHUTDOWN'],
  'an unconditional write does not check whether its key is new': ['Keyspace notifications: new key test'],
  'loadstring and cjson settings are not supported': ['Binary code loading failed', 'JSON smoke test'],
  'the script exceeds its budget': ['cmsgpack pack/unpack smoke test'],
  'INFO does not count scripts or changes': ['SCRIPTING FLUSH ASYNC', 'only increase dirty'],
  'a script may modify its libraries, because each script gets fresh copies': [
    'Try trick global protection',
    'Try trick readonly table',
  ],
};
