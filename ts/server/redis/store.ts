// The Redis server's access to the store: eraft's own client API, plus Redis commands that go through the Raft log and
// are interpreted by the state machine (native/core/src/store/apply/redis.rs).
//
// A request declares its keys in advance, because they determine which shards take part. A script may also use
// undeclared keys. If one of them is in another shard, the request changes nothing, reports that key, and is retried
// with that key declared.
import { createHash } from 'node:crypto';
import { fromLatin1 } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { KiB, LIMITS } from '../../base/limits.js';
import { RAW_ENTRIES } from '../../client/entry-codec.js';
import { KeyValueClient, type KeyValueClientOptions } from '../../client/key-value-client.js';
import type { Command } from '../../client/options.js';
import { createCommand } from '../../client/options.js';
import { appliedWithoutResult, assertCommandOk, type ResultDecoder, WriteCall } from '../../client/writes/call.js';
import type { AclScope } from '../../kv/auth/access-control.js';
import { WORK_PER_REQUEST } from '../../kv/auth/quota.js';
import { COMMAND, COMMAND_FLAG, COMMAND_HEADER_BYTES, SMALLEST_KEY } from '../../proto/command-batch.js';
import { ChangeFeed, type ChangeFeedConsumer } from './change-feed.js';
import { type Reply, throwRedisError, toByteString } from './replies.js';
import type { Args } from './request-reader.js';
import type { Execution } from './script-queue.js';

/** Commands that the state machine executes atomically. */
export interface RedisRequest {
  readonly commands: readonly Args[];
  /** The keys that determine the shards. Without keys, the request runs in the shard with the lowest key range. */
  readonly keys: Args;
  readonly resp3: boolean;
  /** The keys under WATCH, each with the version stamp (revision and expiry time) that it had when WATCH ran. */
  readonly watched?: Iterable<readonly [key: string, stamp: string]> | undefined;
  /** If true, the commands run only if all keys in `watched` are unchanged. */
  readonly ifUnchanged?: boolean;
  /**
   * The key prefixes that the user may read and write. The whole request is rolled back if a command accesses another
   * key.
   */
  readonly aclScope?: AclScope | undefined;
  /** Called after each execution of the request, including retries, with the cost of the state machine's work. */
  readonly onWork?: (work: number) => void;
  /** Decides when each execution, including retries, is submitted. Default: at once. */
  readonly schedule?: ((execution: Execution<RedisResult>) => Promise<RedisResult>) | undefined;
}

/** Returns the size that the commands have in the Raft log, where each command and argument has a 4-byte length. */
export function encodedBytes(commands: readonly Args[]): number {
  let bytes = 4 * commands.length;
  for (const args of commands) for (const arg of args) bytes += 4 + arg.length;
  return bytes;
}

/** Limited, because a request is retried once for each undeclared key in another shard. */
const UNDECLARED_KEYS_MAX = 64;
const DECLARED_KEYS_MAX = 16_000;

const RESULT_STATUS = { done: 0, watchedKeyChanged: 1, rolledBack: 2, keyMissing: 3 } as const;
/** Added to the status of a request that has run FLUSHDB or FLUSHALL. */
const STATUS_FLUSHED = 4;

export class RedisResult {
  readonly revision: number;
  /** The cost of the state machine's work, in the unit of its cost budget. */
  readonly work: number;
  readonly hasFlushed: boolean;
  readonly #status: number;
  readonly #bytes: Uint8Array | undefined;

  constructor(revision: number, work: number, status: number, bytes: Uint8Array | undefined) {
    this.work = work;
    this.revision = revision;
    this.hasFlushed = (status & STATUS_FLUSHED) !== 0;
    this.#status = status & ~STATUS_FLUSHED;
    this.#bytes = bytes;
  }

  get hasWatchedKeyChanged(): boolean {
    return this.#status === RESULT_STATUS.watchedKeyChanged;
  }

  /**
   * An undeclared key in another shard that a script tried to access, or undefined. If it is set, nothing was changed.
   */
  get missingKey(): Buffer | undefined {
    return this.#status === RESULT_STATUS.keyMissing ? Buffer.from(this.#bytes ?? SMALLEST_KEY) : undefined;
  }

  /**
   * True if the replies did not fit into the response, which has a size limit and is shared by all writes of a batch.
   */
  get isReplyOmitted(): boolean {
    return this.#bytes === undefined;
  }

  /**
   * Returns one reply per command. @throws RedisError if the request was rolled back; EraftError if the replies were
   * omitted.
   */
  replies(): Reply[] {
    if (this.#status === RESULT_STATUS.rolledBack)
      throwRedisError(toByteString(this.#bytes) || 'ERR nothing was changed');
    if (this.#bytes === undefined)
      throw appliedWithoutResult(this.revision, 'its reply did not fit into the response of its batch');
    const list = Buffer.from(this.#bytes.buffer, this.#bytes.byteOffset, this.#bytes.length);
    const replies: Reply[] = [];
    for (let offset = 0; offset < list.length; offset += 4 + list.readUInt32LE(offset))
      replies.push(list.toString('latin1', offset + 4, offset + 4 + list.readUInt32LE(offset)));
    return replies;
  }
}

const RESULT_DECODER: ResultDecoder = {
  // The commands' replies are needed too.
  returnsOnlyRevision: false,
  decode(_call, result, revision) {
    assertCommandOk(result, 'the command');
    // `revision` is the revision of this write. The `result.revision` field is reused to carry a RESULT_STATUS.
    return new RedisResult(
      revision,
      result.number,
      result.revision,
      result.isValueOmitted ? undefined : result.copyValue(),
    );
  },
};

/** Returns false for empty and oversized keys. They never exist and cannot be written. */
export function isValidKey(key: Buffer): boolean {
  return key.length > 0 && key.length <= LIMITS.keyBytesMax;
}

export class RedisStore extends KeyValueClient {
  readonly #extension = KeyValueClient.extensionOf(this);
  /** True once a script has been retried because it used an undeclared key. */
  hasSeenUndeclaredKeys = false;
  /** The most recent pending retry of each script, by the SHA-1 of its source. */
  readonly #retriesByScript = new Map<string, Promise<RedisResult>>();
  /** Returns the Unix time on which the nodes agree, or undefined if it is not known yet. */
  readonly #clusterUnixMs: () => number | undefined;

  constructor(options: KeyValueClientOptions, clusterUnixMs: () => number | undefined) {
    super(options);
    this.#clusterUnixMs = clusterUnixMs;
  }

  get hasOneShard(): boolean {
    return this.#extension.shardMap.onlyShard !== undefined;
  }

  createChangeFeed(consumer: ChangeFeedConsumer): ChangeFeed {
    const { poller, clock, timeoutMs, lifecycle } = this.#extension;
    return new ChangeFeed(poller, clock, timeoutMs, lifecycle, consumer);
  }

  /**
   * Executes the request like any other write: exactly once, and in order with the other writes to its shard. If a
   * script needs undeclared keys in other shards, it is retried with those keys added.
   */
  async run(request: RedisRequest): Promise<RedisResult> {
    // The time is constant across retries, because a script may derive keys from it. Zero selects the shard's own time.
    const timeMs = this.#clusterUnixMs() ?? 0;
    const result = await this.#runOnce(request, /* discoveredKeys */ [], timeMs);
    const { missingKey } = result;
    if (missingKey === undefined) return result;
    this.#validateKeyCount(request);
    this.hasSeenUndeclaredKeys = true;
    // Run the retries of one script one at a time. If the script derives keys from a counter, concurrent runs would
    // keep changing the keys that it needs.
    const { clock, timeoutMs } = this.#extension;
    const deadline = clock.now() + timeoutMs;
    const source = request.commands[0]?.[1] ?? ''; // the first argument of EVAL
    const script = createHash('sha1').update(source).digest('hex');
    const run = (): Promise<RedisResult> => this.#retryWithDiscoveredKeys(request, [missingKey], timeMs, deadline);
    const retry = this.#retriesByScript.get(script)?.then(run, run) ?? run();
    this.#retriesByScript.set(script, retry);
    return await retry.finally(
      () => this.#retriesByScript.get(script) === retry && this.#retriesByScript.delete(script),
    );
  }

  async #retryWithDiscoveredKeys(
    request: RedisRequest,
    discoveredKeys: Buffer[],
    timeMs: number,
    deadline: number,
  ): Promise<RedisResult> {
    while (discoveredKeys.length <= UNDECLARED_KEYS_MAX) {
      if (this.#extension.clock.now() > deadline)
        throwRedisError(
          'TRYAGAIN timed out discovering the keys that the script uses in other shards; nothing was changed. Pass all keys in KEYS',
        );
      const result = await this.#runOnce(request, discoveredKeys, timeMs);
      const { missingKey } = result;
      if (missingKey === undefined) return result;
      discoveredKeys.unshift(missingKey);
    }
    return throwRedisError(
      `CROSSSLOT the script uses more than ${UNDECLARED_KEYS_MAX} undeclared keys in other shards, or declares too many keys; nothing was changed. Pass all keys in KEYS, at most ${DECLARED_KEYS_MAX}`,
    );
  }

  /** Throws if the request has more keys than can be declared, unless they are all in one shard. */
  #validateKeyCount({ keys }: RedisRequest): void {
    if (keys.length <= DECLARED_KEYS_MAX) return;
    const groups = new Set(keys.filter(isValidKey).map((key) => this.#extension.shardMap.shardForKey(key).group));
    if (groups.size > 1 && distinctKeysDescending(keys).length > DECLARED_KEYS_MAX)
      throwRedisError(
        `CROSSSLOT more than ${DECLARED_KEYS_MAX} keys in several shards; nothing was changed. Send fewer keys per command`,
      );
  }

  #runOnce(request: RedisRequest, discoveredKeys: Args, timeMs: number): Promise<RedisResult> {
    const commands = encodeRequest(request, discoveredKeys, timeMs);
    if (request.schedule === undefined) return this.#submit(commands, request);
    const { shardMap, turn, timeoutMs } = this.#extension;
    const groups = commands.map(({ key }) => shardMap.shardForKey(key).group);
    const [group = 0] = groups;
    return request.schedule({
      group,
      isCrossShard: groups.some((other) => other !== group),
      bytes: commands.reduce((sum, { key, value }) => sum + COMMAND_HEADER_BYTES + key.length + value.length, 0),
      deadline: turn.now() + timeoutMs,
      submit: () => this.#submit(commands, request),
    });
  }

  #submit(commands: readonly Command[], { onWork }: RedisRequest): Promise<RedisResult> {
    return new Promise((resolve, reject) => {
      const { lifecycle, turn, timeoutMs, writes } = this.#extension;
      lifecycle.assertOpen();
      const call = new WriteCall(
        turn.now() + timeoutMs,
        (result: RedisResult) => {
          onWork?.(result.work);
          resolve(result);
        },
        (error: unknown) => {
          // The state machine does this much work before it rejects a request whose log entry has no budget left.
          if (EraftError.is(error) && error.code === 'ERAFT_OVERLOADED') onWork?.(WORK_PER_REQUEST);
          reject(error);
        },
        RESULT_DECODER,
        RAW_ENTRIES,
        /* keys */ [],
      );
      writes.submit(call, commands, /* signal */ undefined);
    });
  }
}

/**
 * Encodes a request as one `redis` command with subcommands: `unchanged` checks the stamp of a watched key, and `uses`
 * declares a key. The first key goes into the `redis` command itself, and selects the shard that executes it. It is the
 * most recently discovered key, whose shard probably has further undeclared keys, or else the declared key that sorts
 * last.
 */
function encodeRequest(
  { commands, keys, resp3, watched = [], ifUnchanged, aclScope }: RedisRequest,
  discoveredKeys: Args,
  timeMs: number,
): Command[] {
  const subcommands: Command[] = [];
  for (const [key, stamp] of watched)
    subcommands.push(createCommand(COMMAND.unchanged, fromLatin1(key), fromLatin1(stamp)));
  const value = encodeList((aclScope ? [aclScope.read, aclScope.write, ...commands] : commands).map(encodeList));
  const [key = subcommands[0]?.key ?? SMALLEST_KEY, ...others] = [
    ...discoveredKeys,
    ...keysToDeclare(keys, subcommands.length, value.length),
  ];
  for (const other of others) subcommands.push(createCommand(COMMAND.uses, other));
  const flags =
    (resp3 ? COMMAND_FLAG.resp3 : 0) |
    (ifUnchanged ? COMMAND_FLAG.ifUnchanged : 0) |
    (aclScope ? COMMAND_FLAG.aclScoped : 0);
  // `parts` is the number of subcommands. `number` is a generic operand, here the script's current time.
  return [{ kind: COMMAND.redis, flags, parts: subcommands.length, key, value, number: timeMs }, ...subcommands];
}

/**
 * Returns the distinct keys in descending order. If they do not fit into a write batch, returns only the greatest and
 * the least. Those two suffice if they are in the same shard, because all keys between them are then in that shard too.
 */
function keysToDeclare(keys: Args, subcommandCount: number, valueBytes: number): Args {
  const unique = distinctKeysDescending(keys);
  const bytes = unique.reduce((sum, key) => sum + COMMAND_HEADER_BYTES + key.length, valueBytes);
  // The 64 KiB are a margin for the rest of the batch.
  const fits = subcommandCount + unique.length <= DECLARED_KEYS_MAX && bytes <= LIMITS.batchBytesMax - 64 * KiB;
  return fits ? unique : unique.filter((_, i) => i === 0 || i === unique.length - 1);
}

function distinctKeysDescending(keys: Args): Args {
  const sorted = keys.filter(isValidKey).sort((a, b) => Buffer.compare(b, a));
  return sorted.filter((key, i) => sorted[i + 1]?.equals(key) !== true);
}

/** Concatenates the items, each preceded by its length as a u32. */
function encodeList(items: Args): Buffer {
  const list = Buffer.allocUnsafe(items.reduce((bytes, item) => bytes + 4 + item.length, 0));
  let offset = 0;
  for (const item of items) {
    list.set(item, list.writeUInt32LE(item.length, offset));
    offset += 4 + item.length;
  }
  return list;
}
