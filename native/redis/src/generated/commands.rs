// Generated from proto/redis-commands.txt by `npm run proto`. Do not edit it by hand.

/// A row of the table.
pub struct Spec {
    /// In lower case. A subcommand is named like `xgroup|create`.
    pub name: &'static str,
    pub is_read_only: bool,
    pub is_allowed_in_scripts: bool,
    /// True for a write that only removes data or changes a TTL.
    pub adds_nothing: bool,
    /// True if a scan may run the command on one collection, outside the log.
    pub is_query: bool,
    /// Binds the words after the first to the command's arguments. Fails if their number is wrong.
    pub(crate) bind: for<'a> fn(&'a [&'a [u8]]) -> Option<Command<'a>>,
}

pub(crate) enum Command<'a> {
    Key(KeyCommand<'a>),
    Expiry(ExpiryCommand<'a>),
    String(StringCommand<'a>),
    Bitmap(BitmapCommand<'a>),
    HyperLogLog(HyperLogLogCommand<'a>),
    Hash(HashCommand<'a>),
    List(ListCommand<'a>),
    Set(SetCommand<'a>),
    SortedSet(SortedSetCommand<'a>),
    SetAlgebra(SetAlgebraCommand<'a>),
    Sort(SortCommand<'a>),
    Stream(StreamCommand<'a>),
    Keyspace(KeyspaceCommand<'a>),
    Database(DatabaseCommand<'a>),
    Keyless(KeylessCommand<'a>),
    TopLevel(TopLevelCommand<'a>),
}

pub(crate) enum KeyCommand<'a> {
    Type(/* key */ &'a [u8]),
    Exists(/* keys */ &'a [&'a [u8]]),
    Touch(/* keys */ &'a [&'a [u8]]),
    MemoryUsage(/* key */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Del(/* keys */ &'a [&'a [u8]]),
    Unlink(/* keys */ &'a [&'a [u8]]),
    Rename(/* from */ &'a [u8], /* to */ &'a [u8]),
    Renamenx(/* from */ &'a [u8], /* to */ &'a [u8]),
}

pub(crate) enum ExpiryCommand<'a> {
    Ttl(/* key */ &'a [u8]),
    Pttl(/* key */ &'a [u8]),
    Expiretime(/* key */ &'a [u8]),
    Pexpiretime(/* key */ &'a [u8]),
    Expire(/* key */ &'a [u8], /* time */ &'a [u8], /* conditions */ &'a [&'a [u8]]),
    Pexpire(/* key */ &'a [u8], /* time */ &'a [u8], /* conditions */ &'a [&'a [u8]]),
    Expireat(/* key */ &'a [u8], /* time */ &'a [u8], /* conditions */ &'a [&'a [u8]]),
    Pexpireat(/* key */ &'a [u8], /* time */ &'a [u8], /* conditions */ &'a [&'a [u8]]),
    Persist(/* key */ &'a [u8]),
    Getex(/* key */ &'a [u8], /* options */ &'a [&'a [u8]]),
}

pub(crate) enum StringCommand<'a> {
    Get(/* key */ &'a [u8]),
    Strlen(/* key */ &'a [u8]),
    Mget(/* keys */ &'a [&'a [u8]]),
    Getrange(/* key */ &'a [u8], /* from */ &'a [u8], /* to */ &'a [u8]),
    Substr(/* key */ &'a [u8], /* from */ &'a [u8], /* to */ &'a [u8]),
    Set(/* key */ &'a [u8], /* value */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Setnx(/* key */ &'a [u8], /* value */ &'a [u8]),
    Setex(/* key */ &'a [u8], /* time */ &'a [u8], /* value */ &'a [u8]),
    Psetex(/* key */ &'a [u8], /* time */ &'a [u8], /* value */ &'a [u8]),
    Getset(/* key */ &'a [u8], /* value */ &'a [u8]),
    Getdel(/* key */ &'a [u8]),
    Delex(/* key */ &'a [u8], /* condition */ &'a [&'a [u8]]),
    Mset(/* pairs */ &'a [&'a [u8]]),
    Msetnx(/* pairs */ &'a [&'a [u8]]),
    Append(/* key */ &'a [u8], /* suffix */ &'a [u8]),
    Setrange(/* key */ &'a [u8], /* offset */ &'a [u8], /* patch */ &'a [u8]),
    Incr(/* key */ &'a [u8]),
    Decr(/* key */ &'a [u8]),
    Incrby(/* key */ &'a [u8], /* delta */ &'a [u8]),
    Decrby(/* key */ &'a [u8], /* delta */ &'a [u8]),
    Incrbyfloat(/* key */ &'a [u8], /* delta */ &'a [u8]),
}

pub(crate) enum BitmapCommand<'a> {
    Getbit(/* key */ &'a [u8], /* offset */ &'a [u8]),
    Bitcount(/* key */ &'a [u8], /* range */ &'a [&'a [u8]]),
    Bitpos(/* key */ &'a [u8], /* bit */ &'a [u8], /* range */ &'a [&'a [u8]]),
    BitfieldRo(/* key */ &'a [u8], /* operations */ &'a [&'a [u8]]),
    Setbit(/* key */ &'a [u8], /* offset */ &'a [u8], /* bit */ &'a [u8]),
    Bitfield(/* key */ &'a [u8], /* operations */ &'a [&'a [u8]]),
    Bitop(/* operator */ &'a [u8], /* destination */ &'a [u8], /* keys */ &'a [&'a [u8]]),
}

pub(crate) enum HyperLogLogCommand<'a> {
    Pfcount(/* keys */ &'a [&'a [u8]]),
    Pfadd(/* key */ &'a [u8], /* elements */ &'a [&'a [u8]]),
    Pfmerge(/* destination */ &'a [u8], /* keys */ &'a [&'a [u8]]),
}

pub(crate) enum HashCommand<'a> {
    Hget(/* key */ &'a [u8], /* field */ &'a [u8]),
    Hmget(/* key */ &'a [u8], /* fields */ &'a [&'a [u8]]),
    Hgetall(/* key */ &'a [u8]),
    Hkeys(/* key */ &'a [u8]),
    Hvals(/* key */ &'a [u8]),
    Hlen(/* key */ &'a [u8]),
    Hexists(/* key */ &'a [u8], /* field */ &'a [u8]),
    Hstrlen(/* key */ &'a [u8], /* field */ &'a [u8]),
    Hrandfield(/* key */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Hscan(/* key */ &'a [u8], /* cursor */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Hset(/* key */ &'a [u8], /* pairs */ &'a [&'a [u8]]),
    Hmset(/* key */ &'a [u8], /* pairs */ &'a [&'a [u8]]),
    Hsetnx(/* key */ &'a [u8], /* field */ &'a [u8], /* value */ &'a [u8]),
    Hdel(/* key */ &'a [u8], /* fields */ &'a [&'a [u8]]),
    Hincrby(/* key */ &'a [u8], /* field */ &'a [u8], /* delta */ &'a [u8]),
    Hincrbyfloat(/* key */ &'a [u8], /* field */ &'a [u8], /* delta */ &'a [u8]),
}

pub(crate) enum ListCommand<'a> {
    Llen(/* key */ &'a [u8]),
    Lindex(/* key */ &'a [u8], /* index */ &'a [u8]),
    Lrange(/* key */ &'a [u8], /* first */ &'a [u8], /* last */ &'a [u8]),
    Lpos(/* key */ &'a [u8], /* element */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Lpush(/* key */ &'a [u8], /* elements */ &'a [&'a [u8]]),
    Rpush(/* key */ &'a [u8], /* elements */ &'a [&'a [u8]]),
    Lpushx(/* key */ &'a [u8], /* elements */ &'a [&'a [u8]]),
    Rpushx(/* key */ &'a [u8], /* elements */ &'a [&'a [u8]]),
    Lpop(/* key */ &'a [u8], /* count */ &'a [&'a [u8]]),
    Rpop(/* key */ &'a [u8], /* count */ &'a [&'a [u8]]),
    Linsert(/* key */ &'a [u8], /* side */ &'a [u8], /* pivot */ &'a [u8], /* element */ &'a [u8]),
    Lset(/* key */ &'a [u8], /* index */ &'a [u8], /* element */ &'a [u8]),
    Lrem(/* key */ &'a [u8], /* count */ &'a [u8], /* element */ &'a [u8]),
    Ltrim(/* key */ &'a [u8], /* first */ &'a [u8], /* last */ &'a [u8]),
    Lmove(/* from */ &'a [u8], /* to */ &'a [u8], /* from_end */ &'a [u8], /* to_end */ &'a [u8]),
    Rpoplpush(/* from */ &'a [u8], /* to */ &'a [u8]),
    Lmpop(/* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Blpop(/* keys */ &'a [&'a [u8]], /* timeout */ &'a [u8]),
    Brpop(/* keys */ &'a [&'a [u8]], /* timeout */ &'a [u8]),
    Blmove(/* from */ &'a [u8], /* to */ &'a [u8], /* from_end */ &'a [u8], /* to_end */ &'a [u8], /* timeout */ &'a [u8]),
    Brpoplpush(/* from */ &'a [u8], /* to */ &'a [u8], /* timeout */ &'a [u8]),
    Blmpop(/* timeout */ &'a [u8], /* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
}

pub(crate) enum SetCommand<'a> {
    Scard(/* key */ &'a [u8]),
    Sismember(/* key */ &'a [u8], /* member */ &'a [u8]),
    Smismember(/* key */ &'a [u8], /* members */ &'a [&'a [u8]]),
    Smembers(/* key */ &'a [u8]),
    Srandmember(/* key */ &'a [u8], /* count */ &'a [&'a [u8]]),
    Sscan(/* key */ &'a [u8], /* cursor */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Sadd(/* key */ &'a [u8], /* members */ &'a [&'a [u8]]),
    Srem(/* key */ &'a [u8], /* members */ &'a [&'a [u8]]),
    Spop(/* key */ &'a [u8], /* count */ &'a [&'a [u8]]),
    Smove(/* from */ &'a [u8], /* to */ &'a [u8], /* member */ &'a [u8]),
}

pub(crate) enum SortedSetCommand<'a> {
    Zcard(/* key */ &'a [u8]),
    Zscore(/* key */ &'a [u8], /* member */ &'a [u8]),
    Zmscore(/* key */ &'a [u8], /* members */ &'a [&'a [u8]]),
    Zrank(/* key */ &'a [u8], /* member */ &'a [u8], /* option */ &'a [&'a [u8]]),
    Zrevrank(/* key */ &'a [u8], /* member */ &'a [u8], /* option */ &'a [&'a [u8]]),
    Zcount(/* key */ &'a [u8], /* min */ &'a [u8], /* max */ &'a [u8]),
    Zlexcount(/* key */ &'a [u8], /* min */ &'a [u8], /* max */ &'a [u8]),
    Zrange(/* key */ &'a [u8], /* from */ &'a [u8], /* to */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Zrevrange(/* key */ &'a [u8], /* from */ &'a [u8], /* to */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Zrangebyscore(/* key */ &'a [u8], /* from */ &'a [u8], /* to */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Zrevrangebyscore(/* key */ &'a [u8], /* from */ &'a [u8], /* to */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Zrangebylex(/* key */ &'a [u8], /* from */ &'a [u8], /* to */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Zrevrangebylex(/* key */ &'a [u8], /* from */ &'a [u8], /* to */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Zrandmember(/* key */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Zscan(/* key */ &'a [u8], /* cursor */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Zadd(/* key */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Zincrby(/* key */ &'a [u8], /* delta */ &'a [u8], /* member */ &'a [u8]),
    Zrem(/* key */ &'a [u8], /* members */ &'a [&'a [u8]]),
    Zremrangebyrank(/* key */ &'a [u8], /* min */ &'a [u8], /* max */ &'a [u8]),
    Zremrangebyscore(/* key */ &'a [u8], /* min */ &'a [u8], /* max */ &'a [u8]),
    Zremrangebylex(/* key */ &'a [u8], /* min */ &'a [u8], /* max */ &'a [u8]),
    Zrangestore(/* destination */ &'a [u8], /* key */ &'a [u8], /* from */ &'a [u8], /* to */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Zpopmin(/* key */ &'a [u8], /* count */ &'a [&'a [u8]]),
    Zpopmax(/* key */ &'a [u8], /* count */ &'a [&'a [u8]]),
    Zmpop(/* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Bzpopmin(/* keys */ &'a [&'a [u8]], /* timeout */ &'a [u8]),
    Bzpopmax(/* keys */ &'a [&'a [u8]], /* timeout */ &'a [u8]),
    Bzmpop(/* timeout */ &'a [u8], /* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
}

pub(crate) enum SetAlgebraCommand<'a> {
    Sinter(/* keys */ &'a [&'a [u8]]),
    Sunion(/* keys */ &'a [&'a [u8]]),
    Sdiff(/* keys */ &'a [&'a [u8]]),
    Sintercard(/* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Sinterstore(/* destination */ &'a [u8], /* keys */ &'a [&'a [u8]]),
    Sunionstore(/* destination */ &'a [u8], /* keys */ &'a [&'a [u8]]),
    Sdiffstore(/* destination */ &'a [u8], /* keys */ &'a [&'a [u8]]),
    Zinter(/* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Zunion(/* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Zdiff(/* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Zintercard(/* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Zinterstore(/* destination */ &'a [u8], /* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Zunionstore(/* destination */ &'a [u8], /* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Zdiffstore(/* destination */ &'a [u8], /* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
}

pub(crate) enum SortCommand<'a> {
    Sort(/* key */ &'a [u8], /* options */ &'a [&'a [u8]]),
    SortRo(/* key */ &'a [u8], /* options */ &'a [&'a [u8]]),
}

pub(crate) enum StreamCommand<'a> {
    Xlen(/* key */ &'a [u8]),
    Xrange(/* key */ &'a [u8], /* start */ &'a [u8], /* end */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Xrevrange(/* key */ &'a [u8], /* end */ &'a [u8], /* start */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Xread(/* words */ &'a [&'a [u8]]),
    Xpending(/* key */ &'a [u8], /* group */ &'a [u8], /* range */ &'a [&'a [u8]]),
    XinfoStream(/* key */ &'a [u8], /* options */ &'a [&'a [u8]]),
    XinfoGroups(/* key */ &'a [u8]),
    XinfoConsumers(/* key */ &'a [u8], /* group */ &'a [u8]),
    Xadd(/* key */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Xdel(/* key */ &'a [u8], /* ids */ &'a [&'a [u8]]),
    Xtrim(/* key */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Xsetid(/* key */ &'a [u8], /* id */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Xreadgroup(/* words */ &'a [&'a [u8]]),
    Xack(/* key */ &'a [u8], /* group */ &'a [u8], /* ids */ &'a [&'a [u8]]),
    Xclaim(/* key */ &'a [u8], /* group */ &'a [u8], /* consumer */ &'a [u8], /* idle */ &'a [u8], /* words */ &'a [&'a [u8]]),
    Xautoclaim(/* key */ &'a [u8], /* group */ &'a [u8], /* consumer */ &'a [u8], /* idle */ &'a [u8], /* start */ &'a [u8], /* options */ &'a [&'a [u8]]),
    XgroupCreate(/* key */ &'a [u8], /* group */ &'a [u8], /* id */ &'a [u8], /* options */ &'a [&'a [u8]]),
    XgroupSetid(/* key */ &'a [u8], /* group */ &'a [u8], /* id */ &'a [u8], /* options */ &'a [&'a [u8]]),
    XgroupDestroy(/* key */ &'a [u8], /* group */ &'a [u8]),
    XgroupCreateconsumer(/* key */ &'a [u8], /* group */ &'a [u8], /* consumer */ &'a [u8]),
    XgroupDelconsumer(/* key */ &'a [u8], /* group */ &'a [u8], /* consumer */ &'a [u8]),
    Xlastid(/* key */ &'a [u8]),
    Xstate(/* key */ &'a [u8], /* first */ &'a [u8], /* count */ &'a [u8]),
    Xsetpending(/* key */ &'a [u8], /* group */ &'a [u8], /* consumer */ &'a [u8], /* id */ &'a [u8], /* time */ &'a [u8], /* count */ &'a [u8]),
}

pub(crate) enum KeyspaceCommand<'a> {
    Keys(/* pattern */ &'a [u8]),
    Scan(/* cursor */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Dbsize,
    Flushdb(/* mode */ &'a [&'a [u8]]),
}

pub(crate) enum DatabaseCommand<'a> {
    Select(/* index */ &'a [u8]),
    Move(/* key */ &'a [u8], /* index */ &'a [u8]),
    Copy(/* from */ &'a [u8], /* to */ &'a [u8], /* options */ &'a [&'a [u8]]),
    Flushall(/* mode */ &'a [&'a [u8]]),
}

pub(crate) enum KeylessCommand<'a> {
    Ping(/* text */ &'a [&'a [u8]]),
    Echo(/* text */ &'a [u8]),
    Time,
    Publish(/* channel */ &'a [u8], /* message */ &'a [u8]),
}

pub(crate) enum TopLevelCommand<'a> {
    Eval(/* source */ &'a [u8], /* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
    EvalRo(/* source */ &'a [u8], /* numkeys */ &'a [u8], /* words */ &'a [&'a [u8]]),
    ScriptLoad(/* source */ &'a [u8]),
    Watchstamp(/* key */ &'a [u8]),
}

/// Returns the row of a command. `name` must be in lower case.
pub(crate) fn find(name: &str, args: &[&[u8]]) -> Option<&'static Spec> {
    let is_subcommand = |name: &[u8]| args.first().is_some_and(|arg| arg.eq_ignore_ascii_case(name));
    match name {
        "type" => Some(&TYPE),
        "exists" => Some(&EXISTS),
        "touch" => Some(&TOUCH),
        "memory" if is_subcommand(b"usage") => Some(&MEMORY_USAGE),
        "del" => Some(&DEL),
        "unlink" => Some(&UNLINK),
        "rename" => Some(&RENAME),
        "renamenx" => Some(&RENAMENX),
        "ttl" => Some(&TTL),
        "pttl" => Some(&PTTL),
        "expiretime" => Some(&EXPIRETIME),
        "pexpiretime" => Some(&PEXPIRETIME),
        "expire" => Some(&EXPIRE),
        "pexpire" => Some(&PEXPIRE),
        "expireat" => Some(&EXPIREAT),
        "pexpireat" => Some(&PEXPIREAT),
        "persist" => Some(&PERSIST),
        "getex" => Some(&GETEX),
        "get" => Some(&GET),
        "strlen" => Some(&STRLEN),
        "mget" => Some(&MGET),
        "getrange" => Some(&GETRANGE),
        "substr" => Some(&SUBSTR),
        "set" => Some(&SET),
        "setnx" => Some(&SETNX),
        "setex" => Some(&SETEX),
        "psetex" => Some(&PSETEX),
        "getset" => Some(&GETSET),
        "getdel" => Some(&GETDEL),
        "delex" => Some(&DELEX),
        "mset" => Some(&MSET),
        "msetnx" => Some(&MSETNX),
        "append" => Some(&APPEND),
        "setrange" => Some(&SETRANGE),
        "incr" => Some(&INCR),
        "decr" => Some(&DECR),
        "incrby" => Some(&INCRBY),
        "decrby" => Some(&DECRBY),
        "incrbyfloat" => Some(&INCRBYFLOAT),
        "getbit" => Some(&GETBIT),
        "bitcount" => Some(&BITCOUNT),
        "bitpos" => Some(&BITPOS),
        "bitfield_ro" => Some(&BITFIELD_RO),
        "setbit" => Some(&SETBIT),
        "bitfield" => Some(&BITFIELD),
        "bitop" => Some(&BITOP),
        "pfcount" => Some(&PFCOUNT),
        "pfadd" => Some(&PFADD),
        "pfmerge" => Some(&PFMERGE),
        "hget" => Some(&HGET),
        "hmget" => Some(&HMGET),
        "hgetall" => Some(&HGETALL),
        "hkeys" => Some(&HKEYS),
        "hvals" => Some(&HVALS),
        "hlen" => Some(&HLEN),
        "hexists" => Some(&HEXISTS),
        "hstrlen" => Some(&HSTRLEN),
        "hrandfield" => Some(&HRANDFIELD),
        "hscan" => Some(&HSCAN),
        "hset" => Some(&HSET),
        "hmset" => Some(&HMSET),
        "hsetnx" => Some(&HSETNX),
        "hdel" => Some(&HDEL),
        "hincrby" => Some(&HINCRBY),
        "hincrbyfloat" => Some(&HINCRBYFLOAT),
        "llen" => Some(&LLEN),
        "lindex" => Some(&LINDEX),
        "lrange" => Some(&LRANGE),
        "lpos" => Some(&LPOS),
        "lpush" => Some(&LPUSH),
        "rpush" => Some(&RPUSH),
        "lpushx" => Some(&LPUSHX),
        "rpushx" => Some(&RPUSHX),
        "lpop" => Some(&LPOP),
        "rpop" => Some(&RPOP),
        "linsert" => Some(&LINSERT),
        "lset" => Some(&LSET),
        "lrem" => Some(&LREM),
        "ltrim" => Some(&LTRIM),
        "lmove" => Some(&LMOVE),
        "rpoplpush" => Some(&RPOPLPUSH),
        "lmpop" => Some(&LMPOP),
        "blpop" => Some(&BLPOP),
        "brpop" => Some(&BRPOP),
        "blmove" => Some(&BLMOVE),
        "brpoplpush" => Some(&BRPOPLPUSH),
        "blmpop" => Some(&BLMPOP),
        "scard" => Some(&SCARD),
        "sismember" => Some(&SISMEMBER),
        "smismember" => Some(&SMISMEMBER),
        "smembers" => Some(&SMEMBERS),
        "srandmember" => Some(&SRANDMEMBER),
        "sscan" => Some(&SSCAN),
        "sadd" => Some(&SADD),
        "srem" => Some(&SREM),
        "spop" => Some(&SPOP),
        "smove" => Some(&SMOVE),
        "zcard" => Some(&ZCARD),
        "zscore" => Some(&ZSCORE),
        "zmscore" => Some(&ZMSCORE),
        "zrank" => Some(&ZRANK),
        "zrevrank" => Some(&ZREVRANK),
        "zcount" => Some(&ZCOUNT),
        "zlexcount" => Some(&ZLEXCOUNT),
        "zrange" => Some(&ZRANGE),
        "zrevrange" => Some(&ZREVRANGE),
        "zrangebyscore" => Some(&ZRANGEBYSCORE),
        "zrevrangebyscore" => Some(&ZREVRANGEBYSCORE),
        "zrangebylex" => Some(&ZRANGEBYLEX),
        "zrevrangebylex" => Some(&ZREVRANGEBYLEX),
        "zrandmember" => Some(&ZRANDMEMBER),
        "zscan" => Some(&ZSCAN),
        "zadd" => Some(&ZADD),
        "zincrby" => Some(&ZINCRBY),
        "zrem" => Some(&ZREM),
        "zremrangebyrank" => Some(&ZREMRANGEBYRANK),
        "zremrangebyscore" => Some(&ZREMRANGEBYSCORE),
        "zremrangebylex" => Some(&ZREMRANGEBYLEX),
        "zrangestore" => Some(&ZRANGESTORE),
        "zpopmin" => Some(&ZPOPMIN),
        "zpopmax" => Some(&ZPOPMAX),
        "zmpop" => Some(&ZMPOP),
        "bzpopmin" => Some(&BZPOPMIN),
        "bzpopmax" => Some(&BZPOPMAX),
        "bzmpop" => Some(&BZMPOP),
        "sinter" => Some(&SINTER),
        "sunion" => Some(&SUNION),
        "sdiff" => Some(&SDIFF),
        "sintercard" => Some(&SINTERCARD),
        "sinterstore" => Some(&SINTERSTORE),
        "sunionstore" => Some(&SUNIONSTORE),
        "sdiffstore" => Some(&SDIFFSTORE),
        "zinter" => Some(&ZINTER),
        "zunion" => Some(&ZUNION),
        "zdiff" => Some(&ZDIFF),
        "zintercard" => Some(&ZINTERCARD),
        "zinterstore" => Some(&ZINTERSTORE),
        "zunionstore" => Some(&ZUNIONSTORE),
        "zdiffstore" => Some(&ZDIFFSTORE),
        "sort" => Some(&SORT),
        "sort_ro" => Some(&SORT_RO),
        "xlen" => Some(&XLEN),
        "xrange" => Some(&XRANGE),
        "xrevrange" => Some(&XREVRANGE),
        "xread" => Some(&XREAD),
        "xpending" => Some(&XPENDING),
        "xinfo" if is_subcommand(b"stream") => Some(&XINFO_STREAM),
        "xinfo" if is_subcommand(b"groups") => Some(&XINFO_GROUPS),
        "xinfo" if is_subcommand(b"consumers") => Some(&XINFO_CONSUMERS),
        "xadd" => Some(&XADD),
        "xdel" => Some(&XDEL),
        "xtrim" => Some(&XTRIM),
        "xsetid" => Some(&XSETID),
        "xreadgroup" => Some(&XREADGROUP),
        "xack" => Some(&XACK),
        "xclaim" => Some(&XCLAIM),
        "xautoclaim" => Some(&XAUTOCLAIM),
        "xgroup" if is_subcommand(b"create") => Some(&XGROUP_CREATE),
        "xgroup" if is_subcommand(b"setid") => Some(&XGROUP_SETID),
        "xgroup" if is_subcommand(b"destroy") => Some(&XGROUP_DESTROY),
        "xgroup" if is_subcommand(b"createconsumer") => Some(&XGROUP_CREATECONSUMER),
        "xgroup" if is_subcommand(b"delconsumer") => Some(&XGROUP_DELCONSUMER),
        "xlastid" => Some(&XLASTID),
        "xstate" => Some(&XSTATE),
        "xsetpending" => Some(&XSETPENDING),
        "keys" => Some(&KEYS),
        "scan" => Some(&SCAN),
        "dbsize" => Some(&DBSIZE),
        "flushdb" => Some(&FLUSHDB),
        "select" => Some(&SELECT),
        "move" => Some(&MOVE),
        "copy" => Some(&COPY),
        "flushall" => Some(&FLUSHALL),
        "ping" => Some(&PING),
        "echo" => Some(&ECHO),
        "time" => Some(&TIME),
        "publish" => Some(&PUBLISH),
        "eval" => Some(&EVAL),
        "eval_ro" => Some(&EVAL_RO),
        "script" if is_subcommand(b"load") => Some(&SCRIPT_LOAD),
        "watchstamp" => Some(&WATCHSTAMP),
        _ => None,
    }
}

static TYPE: Spec = Spec {
    name: "type", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::Key(KeyCommand::Type(key))), _ => None },
};

static EXISTS: Spec = Spec {
    name: "exists", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [keys @ ..] if keys.len() >= 1 => Some(Command::Key(KeyCommand::Exists(keys))), _ => None },
};

static TOUCH: Spec = Spec {
    name: "touch", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [keys @ ..] if keys.len() >= 1 => Some(Command::Key(KeyCommand::Touch(keys))), _ => None },
};

static MEMORY_USAGE: Spec = Spec {
    name: "memory|usage", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [_, key, options @ ..] => Some(Command::Key(KeyCommand::MemoryUsage(key, options))), _ => None },
};

static DEL: Spec = Spec {
    name: "del", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [keys @ ..] if keys.len() >= 1 => Some(Command::Key(KeyCommand::Del(keys))), _ => None },
};

static UNLINK: Spec = Spec {
    name: "unlink", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [keys @ ..] if keys.len() >= 1 => Some(Command::Key(KeyCommand::Unlink(keys))), _ => None },
};

static RENAME: Spec = Spec {
    name: "rename", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [from, to] => Some(Command::Key(KeyCommand::Rename(from, to))), _ => None },
};

static RENAMENX: Spec = Spec {
    name: "renamenx", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [from, to] => Some(Command::Key(KeyCommand::Renamenx(from, to))), _ => None },
};

static TTL: Spec = Spec {
    name: "ttl", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::Expiry(ExpiryCommand::Ttl(key))), _ => None },
};

static PTTL: Spec = Spec {
    name: "pttl", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::Expiry(ExpiryCommand::Pttl(key))), _ => None },
};

static EXPIRETIME: Spec = Spec {
    name: "expiretime", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::Expiry(ExpiryCommand::Expiretime(key))), _ => None },
};

static PEXPIRETIME: Spec = Spec {
    name: "pexpiretime", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::Expiry(ExpiryCommand::Pexpiretime(key))), _ => None },
};

static EXPIRE: Spec = Spec {
    name: "expire", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, time, conditions @ ..] => Some(Command::Expiry(ExpiryCommand::Expire(key, time, conditions))), _ => None },
};

static PEXPIRE: Spec = Spec {
    name: "pexpire", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, time, conditions @ ..] => Some(Command::Expiry(ExpiryCommand::Pexpire(key, time, conditions))), _ => None },
};

static EXPIREAT: Spec = Spec {
    name: "expireat", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, time, conditions @ ..] => Some(Command::Expiry(ExpiryCommand::Expireat(key, time, conditions))), _ => None },
};

static PEXPIREAT: Spec = Spec {
    name: "pexpireat", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, time, conditions @ ..] => Some(Command::Expiry(ExpiryCommand::Pexpireat(key, time, conditions))), _ => None },
};

static PERSIST: Spec = Spec {
    name: "persist", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key] => Some(Command::Expiry(ExpiryCommand::Persist(key))), _ => None },
};

static GETEX: Spec = Spec {
    name: "getex", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, options @ ..] => Some(Command::Expiry(ExpiryCommand::Getex(key, options))), _ => None },
};

static GET: Spec = Spec {
    name: "get", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::String(StringCommand::Get(key))), _ => None },
};

static STRLEN: Spec = Spec {
    name: "strlen", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::String(StringCommand::Strlen(key))), _ => None },
};

static MGET: Spec = Spec {
    name: "mget", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [keys @ ..] if keys.len() >= 1 => Some(Command::String(StringCommand::Mget(keys))), _ => None },
};

static GETRANGE: Spec = Spec {
    name: "getrange", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, from, to] => Some(Command::String(StringCommand::Getrange(key, from, to))), _ => None },
};

static SUBSTR: Spec = Spec {
    name: "substr", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, from, to] => Some(Command::String(StringCommand::Substr(key, from, to))), _ => None },
};

static SET: Spec = Spec {
    name: "set", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, value, options @ ..] => Some(Command::String(StringCommand::Set(key, value, options))), _ => None },
};

static SETNX: Spec = Spec {
    name: "setnx", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, value] => Some(Command::String(StringCommand::Setnx(key, value))), _ => None },
};

static SETEX: Spec = Spec {
    name: "setex", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, time, value] => Some(Command::String(StringCommand::Setex(key, time, value))), _ => None },
};

static PSETEX: Spec = Spec {
    name: "psetex", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, time, value] => Some(Command::String(StringCommand::Psetex(key, time, value))), _ => None },
};

static GETSET: Spec = Spec {
    name: "getset", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, value] => Some(Command::String(StringCommand::Getset(key, value))), _ => None },
};

static GETDEL: Spec = Spec {
    name: "getdel", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key] => Some(Command::String(StringCommand::Getdel(key))), _ => None },
};

static DELEX: Spec = Spec {
    name: "delex", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, condition @ ..] => Some(Command::String(StringCommand::Delex(key, condition))), _ => None },
};

static MSET: Spec = Spec {
    name: "mset", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [pairs @ ..] if pairs.len() >= 2 => Some(Command::String(StringCommand::Mset(pairs))), _ => None },
};

static MSETNX: Spec = Spec {
    name: "msetnx", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [pairs @ ..] if pairs.len() >= 2 => Some(Command::String(StringCommand::Msetnx(pairs))), _ => None },
};

static APPEND: Spec = Spec {
    name: "append", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, suffix] => Some(Command::String(StringCommand::Append(key, suffix))), _ => None },
};

static SETRANGE: Spec = Spec {
    name: "setrange", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, offset, patch] => Some(Command::String(StringCommand::Setrange(key, offset, patch))), _ => None },
};

static INCR: Spec = Spec {
    name: "incr", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::String(StringCommand::Incr(key))), _ => None },
};

static DECR: Spec = Spec {
    name: "decr", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::String(StringCommand::Decr(key))), _ => None },
};

static INCRBY: Spec = Spec {
    name: "incrby", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, delta] => Some(Command::String(StringCommand::Incrby(key, delta))), _ => None },
};

static DECRBY: Spec = Spec {
    name: "decrby", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, delta] => Some(Command::String(StringCommand::Decrby(key, delta))), _ => None },
};

static INCRBYFLOAT: Spec = Spec {
    name: "incrbyfloat", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, delta] => Some(Command::String(StringCommand::Incrbyfloat(key, delta))), _ => None },
};

static GETBIT: Spec = Spec {
    name: "getbit", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, offset] => Some(Command::Bitmap(BitmapCommand::Getbit(key, offset))), _ => None },
};

static BITCOUNT: Spec = Spec {
    name: "bitcount", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, range @ ..] => Some(Command::Bitmap(BitmapCommand::Bitcount(key, range))), _ => None },
};

static BITPOS: Spec = Spec {
    name: "bitpos", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, bit, range @ ..] => Some(Command::Bitmap(BitmapCommand::Bitpos(key, bit, range))), _ => None },
};

static BITFIELD_RO: Spec = Spec {
    name: "bitfield_ro", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, operations @ ..] => Some(Command::Bitmap(BitmapCommand::BitfieldRo(key, operations))), _ => None },
};

static SETBIT: Spec = Spec {
    name: "setbit", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, offset, bit] => Some(Command::Bitmap(BitmapCommand::Setbit(key, offset, bit))), _ => None },
};

static BITFIELD: Spec = Spec {
    name: "bitfield", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, operations @ ..] => Some(Command::Bitmap(BitmapCommand::Bitfield(key, operations))), _ => None },
};

static BITOP: Spec = Spec {
    name: "bitop", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [operator, destination, keys @ ..] if keys.len() >= 1 => Some(Command::Bitmap(BitmapCommand::Bitop(operator, destination, keys))), _ => None },
};

static PFCOUNT: Spec = Spec {
    name: "pfcount", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [keys @ ..] if keys.len() >= 1 => Some(Command::HyperLogLog(HyperLogLogCommand::Pfcount(keys))), _ => None },
};

static PFADD: Spec = Spec {
    name: "pfadd", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, elements @ ..] => Some(Command::HyperLogLog(HyperLogLogCommand::Pfadd(key, elements))), _ => None },
};

static PFMERGE: Spec = Spec {
    name: "pfmerge", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [destination, keys @ ..] => Some(Command::HyperLogLog(HyperLogLogCommand::Pfmerge(destination, keys))), _ => None },
};

static HGET: Spec = Spec {
    name: "hget", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, field] => Some(Command::Hash(HashCommand::Hget(key, field))), _ => None },
};

static HMGET: Spec = Spec {
    name: "hmget", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, fields @ ..] if fields.len() >= 1 => Some(Command::Hash(HashCommand::Hmget(key, fields))), _ => None },
};

static HGETALL: Spec = Spec {
    name: "hgetall", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::Hash(HashCommand::Hgetall(key))), _ => None },
};

static HKEYS: Spec = Spec {
    name: "hkeys", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::Hash(HashCommand::Hkeys(key))), _ => None },
};

static HVALS: Spec = Spec {
    name: "hvals", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::Hash(HashCommand::Hvals(key))), _ => None },
};

static HLEN: Spec = Spec {
    name: "hlen", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [key] => Some(Command::Hash(HashCommand::Hlen(key))), _ => None },
};

static HEXISTS: Spec = Spec {
    name: "hexists", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, field] => Some(Command::Hash(HashCommand::Hexists(key, field))), _ => None },
};

static HSTRLEN: Spec = Spec {
    name: "hstrlen", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, field] => Some(Command::Hash(HashCommand::Hstrlen(key, field))), _ => None },
};

static HRANDFIELD: Spec = Spec {
    name: "hrandfield", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, options @ ..] => Some(Command::Hash(HashCommand::Hrandfield(key, options))), _ => None },
};

static HSCAN: Spec = Spec {
    name: "hscan", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [key, cursor, options @ ..] => Some(Command::Hash(HashCommand::Hscan(key, cursor, options))), _ => None },
};

static HSET: Spec = Spec {
    name: "hset", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, pairs @ ..] if pairs.len() >= 2 => Some(Command::Hash(HashCommand::Hset(key, pairs))), _ => None },
};

static HMSET: Spec = Spec {
    name: "hmset", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, pairs @ ..] if pairs.len() >= 2 => Some(Command::Hash(HashCommand::Hmset(key, pairs))), _ => None },
};

static HSETNX: Spec = Spec {
    name: "hsetnx", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, field, value] => Some(Command::Hash(HashCommand::Hsetnx(key, field, value))), _ => None },
};

static HDEL: Spec = Spec {
    name: "hdel", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, fields @ ..] if fields.len() >= 1 => Some(Command::Hash(HashCommand::Hdel(key, fields))), _ => None },
};

static HINCRBY: Spec = Spec {
    name: "hincrby", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, field, delta] => Some(Command::Hash(HashCommand::Hincrby(key, field, delta))), _ => None },
};

static HINCRBYFLOAT: Spec = Spec {
    name: "hincrbyfloat", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, field, delta] => Some(Command::Hash(HashCommand::Hincrbyfloat(key, field, delta))), _ => None },
};

static LLEN: Spec = Spec {
    name: "llen", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [key] => Some(Command::List(ListCommand::Llen(key))), _ => None },
};

static LINDEX: Spec = Spec {
    name: "lindex", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, index] => Some(Command::List(ListCommand::Lindex(key, index))), _ => None },
};

static LRANGE: Spec = Spec {
    name: "lrange", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [key, first, last] => Some(Command::List(ListCommand::Lrange(key, first, last))), _ => None },
};

static LPOS: Spec = Spec {
    name: "lpos", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, element, options @ ..] => Some(Command::List(ListCommand::Lpos(key, element, options))), _ => None },
};

static LPUSH: Spec = Spec {
    name: "lpush", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, elements @ ..] if elements.len() >= 1 => Some(Command::List(ListCommand::Lpush(key, elements))), _ => None },
};

static RPUSH: Spec = Spec {
    name: "rpush", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, elements @ ..] if elements.len() >= 1 => Some(Command::List(ListCommand::Rpush(key, elements))), _ => None },
};

static LPUSHX: Spec = Spec {
    name: "lpushx", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, elements @ ..] if elements.len() >= 1 => Some(Command::List(ListCommand::Lpushx(key, elements))), _ => None },
};

static RPUSHX: Spec = Spec {
    name: "rpushx", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, elements @ ..] if elements.len() >= 1 => Some(Command::List(ListCommand::Rpushx(key, elements))), _ => None },
};

static LPOP: Spec = Spec {
    name: "lpop", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, count @ ..] => Some(Command::List(ListCommand::Lpop(key, count))), _ => None },
};

static RPOP: Spec = Spec {
    name: "rpop", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, count @ ..] => Some(Command::List(ListCommand::Rpop(key, count))), _ => None },
};

static LINSERT: Spec = Spec {
    name: "linsert", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, side, pivot, element] => Some(Command::List(ListCommand::Linsert(key, side, pivot, element))), _ => None },
};

static LSET: Spec = Spec {
    name: "lset", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, index, element] => Some(Command::List(ListCommand::Lset(key, index, element))), _ => None },
};

static LREM: Spec = Spec {
    name: "lrem", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, count, element] => Some(Command::List(ListCommand::Lrem(key, count, element))), _ => None },
};

static LTRIM: Spec = Spec {
    name: "ltrim", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, first, last] => Some(Command::List(ListCommand::Ltrim(key, first, last))), _ => None },
};

static LMOVE: Spec = Spec {
    name: "lmove", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [from, to, from_end, to_end] => Some(Command::List(ListCommand::Lmove(from, to, from_end, to_end))), _ => None },
};

static RPOPLPUSH: Spec = Spec {
    name: "rpoplpush", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [from, to] => Some(Command::List(ListCommand::Rpoplpush(from, to))), _ => None },
};

static LMPOP: Spec = Spec {
    name: "lmpop", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [numkeys, words @ ..] if words.len() >= 2 => Some(Command::List(ListCommand::Lmpop(numkeys, words))), _ => None },
};

static BLPOP: Spec = Spec {
    name: "blpop", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [keys @ .., timeout] if keys.len() >= 1 => Some(Command::List(ListCommand::Blpop(keys, timeout))), _ => None },
};

static BRPOP: Spec = Spec {
    name: "brpop", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [keys @ .., timeout] if keys.len() >= 1 => Some(Command::List(ListCommand::Brpop(keys, timeout))), _ => None },
};

static BLMOVE: Spec = Spec {
    name: "blmove", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [from, to, from_end, to_end, timeout] => Some(Command::List(ListCommand::Blmove(from, to, from_end, to_end, timeout))), _ => None },
};

static BRPOPLPUSH: Spec = Spec {
    name: "brpoplpush", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [from, to, timeout] => Some(Command::List(ListCommand::Brpoplpush(from, to, timeout))), _ => None },
};

static BLMPOP: Spec = Spec {
    name: "blmpop", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [timeout, numkeys, words @ ..] if words.len() >= 2 => Some(Command::List(ListCommand::Blmpop(timeout, numkeys, words))), _ => None },
};

static SCARD: Spec = Spec {
    name: "scard", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [key] => Some(Command::Set(SetCommand::Scard(key))), _ => None },
};

static SISMEMBER: Spec = Spec {
    name: "sismember", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, member] => Some(Command::Set(SetCommand::Sismember(key, member))), _ => None },
};

static SMISMEMBER: Spec = Spec {
    name: "smismember", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, members @ ..] if members.len() >= 1 => Some(Command::Set(SetCommand::Smismember(key, members))), _ => None },
};

static SMEMBERS: Spec = Spec {
    name: "smembers", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::Set(SetCommand::Smembers(key))), _ => None },
};

static SRANDMEMBER: Spec = Spec {
    name: "srandmember", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, count @ ..] => Some(Command::Set(SetCommand::Srandmember(key, count))), _ => None },
};

static SSCAN: Spec = Spec {
    name: "sscan", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [key, cursor, options @ ..] => Some(Command::Set(SetCommand::Sscan(key, cursor, options))), _ => None },
};

static SADD: Spec = Spec {
    name: "sadd", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, members @ ..] if members.len() >= 1 => Some(Command::Set(SetCommand::Sadd(key, members))), _ => None },
};

static SREM: Spec = Spec {
    name: "srem", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, members @ ..] if members.len() >= 1 => Some(Command::Set(SetCommand::Srem(key, members))), _ => None },
};

static SPOP: Spec = Spec {
    name: "spop", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, count @ ..] => Some(Command::Set(SetCommand::Spop(key, count))), _ => None },
};

static SMOVE: Spec = Spec {
    name: "smove", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [from, to, member] => Some(Command::Set(SetCommand::Smove(from, to, member))), _ => None },
};

static ZCARD: Spec = Spec {
    name: "zcard", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [key] => Some(Command::SortedSet(SortedSetCommand::Zcard(key))), _ => None },
};

static ZSCORE: Spec = Spec {
    name: "zscore", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, member] => Some(Command::SortedSet(SortedSetCommand::Zscore(key, member))), _ => None },
};

static ZMSCORE: Spec = Spec {
    name: "zmscore", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, members @ ..] if members.len() >= 1 => Some(Command::SortedSet(SortedSetCommand::Zmscore(key, members))), _ => None },
};

static ZRANK: Spec = Spec {
    name: "zrank", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, member, option @ ..] => Some(Command::SortedSet(SortedSetCommand::Zrank(key, member, option))), _ => None },
};

static ZREVRANK: Spec = Spec {
    name: "zrevrank", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, member, option @ ..] => Some(Command::SortedSet(SortedSetCommand::Zrevrank(key, member, option))), _ => None },
};

static ZCOUNT: Spec = Spec {
    name: "zcount", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, min, max] => Some(Command::SortedSet(SortedSetCommand::Zcount(key, min, max))), _ => None },
};

static ZLEXCOUNT: Spec = Spec {
    name: "zlexcount", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, min, max] => Some(Command::SortedSet(SortedSetCommand::Zlexcount(key, min, max))), _ => None },
};

static ZRANGE: Spec = Spec {
    name: "zrange", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [key, from, to, options @ ..] => Some(Command::SortedSet(SortedSetCommand::Zrange(key, from, to, options))), _ => None },
};

static ZREVRANGE: Spec = Spec {
    name: "zrevrange", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, from, to, options @ ..] => Some(Command::SortedSet(SortedSetCommand::Zrevrange(key, from, to, options))), _ => None },
};

static ZRANGEBYSCORE: Spec = Spec {
    name: "zrangebyscore", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, from, to, options @ ..] => Some(Command::SortedSet(SortedSetCommand::Zrangebyscore(key, from, to, options))), _ => None },
};

static ZREVRANGEBYSCORE: Spec = Spec {
    name: "zrevrangebyscore", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, from, to, options @ ..] => Some(Command::SortedSet(SortedSetCommand::Zrevrangebyscore(key, from, to, options))), _ => None },
};

static ZRANGEBYLEX: Spec = Spec {
    name: "zrangebylex", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, from, to, options @ ..] => Some(Command::SortedSet(SortedSetCommand::Zrangebylex(key, from, to, options))), _ => None },
};

static ZREVRANGEBYLEX: Spec = Spec {
    name: "zrevrangebylex", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, from, to, options @ ..] => Some(Command::SortedSet(SortedSetCommand::Zrevrangebylex(key, from, to, options))), _ => None },
};

static ZRANDMEMBER: Spec = Spec {
    name: "zrandmember", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, options @ ..] => Some(Command::SortedSet(SortedSetCommand::Zrandmember(key, options))), _ => None },
};

static ZSCAN: Spec = Spec {
    name: "zscan", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, cursor, options @ ..] => Some(Command::SortedSet(SortedSetCommand::Zscan(key, cursor, options))), _ => None },
};

static ZADD: Spec = Spec {
    name: "zadd", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, words @ ..] if words.len() >= 2 => Some(Command::SortedSet(SortedSetCommand::Zadd(key, words))), _ => None },
};

static ZINCRBY: Spec = Spec {
    name: "zincrby", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, delta, member] => Some(Command::SortedSet(SortedSetCommand::Zincrby(key, delta, member))), _ => None },
};

static ZREM: Spec = Spec {
    name: "zrem", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, members @ ..] if members.len() >= 1 => Some(Command::SortedSet(SortedSetCommand::Zrem(key, members))), _ => None },
};

static ZREMRANGEBYRANK: Spec = Spec {
    name: "zremrangebyrank", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, min, max] => Some(Command::SortedSet(SortedSetCommand::Zremrangebyrank(key, min, max))), _ => None },
};

static ZREMRANGEBYSCORE: Spec = Spec {
    name: "zremrangebyscore", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, min, max] => Some(Command::SortedSet(SortedSetCommand::Zremrangebyscore(key, min, max))), _ => None },
};

static ZREMRANGEBYLEX: Spec = Spec {
    name: "zremrangebylex", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, min, max] => Some(Command::SortedSet(SortedSetCommand::Zremrangebylex(key, min, max))), _ => None },
};

static ZRANGESTORE: Spec = Spec {
    name: "zrangestore", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [destination, key, from, to, options @ ..] => Some(Command::SortedSet(SortedSetCommand::Zrangestore(destination, key, from, to, options))), _ => None },
};

static ZPOPMIN: Spec = Spec {
    name: "zpopmin", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, count @ ..] => Some(Command::SortedSet(SortedSetCommand::Zpopmin(key, count))), _ => None },
};

static ZPOPMAX: Spec = Spec {
    name: "zpopmax", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, count @ ..] => Some(Command::SortedSet(SortedSetCommand::Zpopmax(key, count))), _ => None },
};

static ZMPOP: Spec = Spec {
    name: "zmpop", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [numkeys, words @ ..] if words.len() >= 2 => Some(Command::SortedSet(SortedSetCommand::Zmpop(numkeys, words))), _ => None },
};

static BZPOPMIN: Spec = Spec {
    name: "bzpopmin", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [keys @ .., timeout] if keys.len() >= 1 => Some(Command::SortedSet(SortedSetCommand::Bzpopmin(keys, timeout))), _ => None },
};

static BZPOPMAX: Spec = Spec {
    name: "bzpopmax", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [keys @ .., timeout] if keys.len() >= 1 => Some(Command::SortedSet(SortedSetCommand::Bzpopmax(keys, timeout))), _ => None },
};

static BZMPOP: Spec = Spec {
    name: "bzmpop", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [timeout, numkeys, words @ ..] if words.len() >= 2 => Some(Command::SortedSet(SortedSetCommand::Bzmpop(timeout, numkeys, words))), _ => None },
};

static SINTER: Spec = Spec {
    name: "sinter", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [keys @ ..] if keys.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Sinter(keys))), _ => None },
};

static SUNION: Spec = Spec {
    name: "sunion", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [keys @ ..] if keys.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Sunion(keys))), _ => None },
};

static SDIFF: Spec = Spec {
    name: "sdiff", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [keys @ ..] if keys.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Sdiff(keys))), _ => None },
};

static SINTERCARD: Spec = Spec {
    name: "sintercard", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [numkeys, words @ ..] if words.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Sintercard(numkeys, words))), _ => None },
};

static SINTERSTORE: Spec = Spec {
    name: "sinterstore", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [destination, keys @ ..] if keys.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Sinterstore(destination, keys))), _ => None },
};

static SUNIONSTORE: Spec = Spec {
    name: "sunionstore", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [destination, keys @ ..] if keys.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Sunionstore(destination, keys))), _ => None },
};

static SDIFFSTORE: Spec = Spec {
    name: "sdiffstore", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [destination, keys @ ..] if keys.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Sdiffstore(destination, keys))), _ => None },
};

static ZINTER: Spec = Spec {
    name: "zinter", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [numkeys, words @ ..] if words.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Zinter(numkeys, words))), _ => None },
};

static ZUNION: Spec = Spec {
    name: "zunion", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [numkeys, words @ ..] if words.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Zunion(numkeys, words))), _ => None },
};

static ZDIFF: Spec = Spec {
    name: "zdiff", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [numkeys, words @ ..] if words.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Zdiff(numkeys, words))), _ => None },
};

static ZINTERCARD: Spec = Spec {
    name: "zintercard", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [numkeys, words @ ..] if words.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Zintercard(numkeys, words))), _ => None },
};

static ZINTERSTORE: Spec = Spec {
    name: "zinterstore", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [destination, numkeys, words @ ..] if words.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Zinterstore(destination, numkeys, words))), _ => None },
};

static ZUNIONSTORE: Spec = Spec {
    name: "zunionstore", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [destination, numkeys, words @ ..] if words.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Zunionstore(destination, numkeys, words))), _ => None },
};

static ZDIFFSTORE: Spec = Spec {
    name: "zdiffstore", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [destination, numkeys, words @ ..] if words.len() >= 1 => Some(Command::SetAlgebra(SetAlgebraCommand::Zdiffstore(destination, numkeys, words))), _ => None },
};

static SORT: Spec = Spec {
    name: "sort", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, options @ ..] => Some(Command::Sort(SortCommand::Sort(key, options))), _ => None },
};

static SORT_RO: Spec = Spec {
    name: "sort_ro", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, options @ ..] => Some(Command::Sort(SortCommand::SortRo(key, options))), _ => None },
};

static XLEN: Spec = Spec {
    name: "xlen", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [key] => Some(Command::Stream(StreamCommand::Xlen(key))), _ => None },
};

static XRANGE: Spec = Spec {
    name: "xrange", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [key, start, end, options @ ..] => Some(Command::Stream(StreamCommand::Xrange(key, start, end, options))), _ => None },
};

static XREVRANGE: Spec = Spec {
    name: "xrevrange", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, end, start, options @ ..] => Some(Command::Stream(StreamCommand::Xrevrange(key, end, start, options))), _ => None },
};

static XREAD: Spec = Spec {
    name: "xread", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [words @ ..] if words.len() >= 3 => Some(Command::Stream(StreamCommand::Xread(words))), _ => None },
};

static XPENDING: Spec = Spec {
    name: "xpending", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [key, group, range @ ..] => Some(Command::Stream(StreamCommand::Xpending(key, group, range))), _ => None },
};

static XINFO_STREAM: Spec = Spec {
    name: "xinfo|stream", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [_, key, options @ ..] => Some(Command::Stream(StreamCommand::XinfoStream(key, options))), _ => None },
};

static XINFO_GROUPS: Spec = Spec {
    name: "xinfo|groups", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [_, key] => Some(Command::Stream(StreamCommand::XinfoGroups(key))), _ => None },
};

static XINFO_CONSUMERS: Spec = Spec {
    name: "xinfo|consumers", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: true,
    bind: |args| match args { [_, key, group] => Some(Command::Stream(StreamCommand::XinfoConsumers(key, group))), _ => None },
};

static XADD: Spec = Spec {
    name: "xadd", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, words @ ..] if words.len() >= 3 => Some(Command::Stream(StreamCommand::Xadd(key, words))), _ => None },
};

static XDEL: Spec = Spec {
    name: "xdel", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, ids @ ..] if ids.len() >= 1 => Some(Command::Stream(StreamCommand::Xdel(key, ids))), _ => None },
};

static XTRIM: Spec = Spec {
    name: "xtrim", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, options @ ..] if options.len() >= 2 => Some(Command::Stream(StreamCommand::Xtrim(key, options))), _ => None },
};

static XSETID: Spec = Spec {
    name: "xsetid", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, id, options @ ..] => Some(Command::Stream(StreamCommand::Xsetid(key, id, options))), _ => None },
};

static XREADGROUP: Spec = Spec {
    name: "xreadgroup", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [words @ ..] if words.len() >= 6 => Some(Command::Stream(StreamCommand::Xreadgroup(words))), _ => None },
};

static XACK: Spec = Spec {
    name: "xack", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [key, group, ids @ ..] if ids.len() >= 1 => Some(Command::Stream(StreamCommand::Xack(key, group, ids))), _ => None },
};

static XCLAIM: Spec = Spec {
    name: "xclaim", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, group, consumer, idle, words @ ..] if words.len() >= 1 => Some(Command::Stream(StreamCommand::Xclaim(key, group, consumer, idle, words))), _ => None },
};

static XAUTOCLAIM: Spec = Spec {
    name: "xautoclaim", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, group, consumer, idle, start, options @ ..] => Some(Command::Stream(StreamCommand::Xautoclaim(key, group, consumer, idle, start, options))), _ => None },
};

static XGROUP_CREATE: Spec = Spec {
    name: "xgroup|create", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [_, key, group, id, options @ ..] => Some(Command::Stream(StreamCommand::XgroupCreate(key, group, id, options))), _ => None },
};

static XGROUP_SETID: Spec = Spec {
    name: "xgroup|setid", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [_, key, group, id, options @ ..] => Some(Command::Stream(StreamCommand::XgroupSetid(key, group, id, options))), _ => None },
};

static XGROUP_DESTROY: Spec = Spec {
    name: "xgroup|destroy", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [_, key, group] => Some(Command::Stream(StreamCommand::XgroupDestroy(key, group))), _ => None },
};

static XGROUP_CREATECONSUMER: Spec = Spec {
    name: "xgroup|createconsumer", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [_, key, group, consumer] => Some(Command::Stream(StreamCommand::XgroupCreateconsumer(key, group, consumer))), _ => None },
};

static XGROUP_DELCONSUMER: Spec = Spec {
    name: "xgroup|delconsumer", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [_, key, group, consumer] => Some(Command::Stream(StreamCommand::XgroupDelconsumer(key, group, consumer))), _ => None },
};

static XLASTID: Spec = Spec {
    name: "xlastid", is_read_only: true, is_allowed_in_scripts: false, adds_nothing: false, is_query: false,
    bind: |args| match args { [key] => Some(Command::Stream(StreamCommand::Xlastid(key))), _ => None },
};

static XSTATE: Spec = Spec {
    name: "xstate", is_read_only: true, is_allowed_in_scripts: false, adds_nothing: false, is_query: true,
    bind: |args| match args { [key, first, count] => Some(Command::Stream(StreamCommand::Xstate(key, first, count))), _ => None },
};

static XSETPENDING: Spec = Spec {
    name: "xsetpending", is_read_only: false, is_allowed_in_scripts: false, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, group, consumer, id, time, count] => Some(Command::Stream(StreamCommand::Xsetpending(key, group, consumer, id, time, count))), _ => None },
};

static KEYS: Spec = Spec {
    name: "keys", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [pattern] => Some(Command::Keyspace(KeyspaceCommand::Keys(pattern))), _ => None },
};

static SCAN: Spec = Spec {
    name: "scan", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [cursor, options @ ..] => Some(Command::Keyspace(KeyspaceCommand::Scan(cursor, options))), _ => None },
};

static DBSIZE: Spec = Spec {
    name: "dbsize", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [] => Some(Command::Keyspace(KeyspaceCommand::Dbsize)), _ => None },
};

static FLUSHDB: Spec = Spec {
    name: "flushdb", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [mode @ ..] => Some(Command::Keyspace(KeyspaceCommand::Flushdb(mode))), _ => None },
};

static SELECT: Spec = Spec {
    name: "select", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [index] => Some(Command::Database(DatabaseCommand::Select(index))), _ => None },
};

static MOVE: Spec = Spec {
    name: "move", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [key, index] => Some(Command::Database(DatabaseCommand::Move(key, index))), _ => None },
};

static COPY: Spec = Spec {
    name: "copy", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [from, to, options @ ..] => Some(Command::Database(DatabaseCommand::Copy(from, to, options))), _ => None },
};

static FLUSHALL: Spec = Spec {
    name: "flushall", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: true, is_query: false,
    bind: |args| match args { [mode @ ..] => Some(Command::Database(DatabaseCommand::Flushall(mode))), _ => None },
};

static PING: Spec = Spec {
    name: "ping", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [text @ ..] => Some(Command::Keyless(KeylessCommand::Ping(text))), _ => None },
};

static ECHO: Spec = Spec {
    name: "echo", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [text] => Some(Command::Keyless(KeylessCommand::Echo(text))), _ => None },
};

static TIME: Spec = Spec {
    name: "time", is_read_only: true, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [] => Some(Command::Keyless(KeylessCommand::Time)), _ => None },
};

static PUBLISH: Spec = Spec {
    name: "publish", is_read_only: false, is_allowed_in_scripts: true, adds_nothing: false, is_query: false,
    bind: |args| match args { [channel, message] => Some(Command::Keyless(KeylessCommand::Publish(channel, message))), _ => None },
};

static EVAL: Spec = Spec {
    name: "eval", is_read_only: false, is_allowed_in_scripts: false, adds_nothing: false, is_query: false,
    bind: |args| match args { [source, numkeys, words @ ..] => Some(Command::TopLevel(TopLevelCommand::Eval(source, numkeys, words))), _ => None },
};

static EVAL_RO: Spec = Spec {
    name: "eval_ro", is_read_only: true, is_allowed_in_scripts: false, adds_nothing: false, is_query: false,
    bind: |args| match args { [source, numkeys, words @ ..] => Some(Command::TopLevel(TopLevelCommand::EvalRo(source, numkeys, words))), _ => None },
};

static SCRIPT_LOAD: Spec = Spec {
    name: "script|load", is_read_only: true, is_allowed_in_scripts: false, adds_nothing: false, is_query: false,
    bind: |args| match args { [_, source] => Some(Command::TopLevel(TopLevelCommand::ScriptLoad(source))), _ => None },
};

static WATCHSTAMP: Spec = Spec {
    name: "watchstamp", is_read_only: false, is_allowed_in_scripts: false, adds_nothing: true, is_query: false,
    bind: |args| match args { [key] => Some(Command::TopLevel(TopLevelCommand::Watchstamp(key))), _ => None },
};
