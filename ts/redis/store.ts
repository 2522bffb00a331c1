// The Redis server's access to the store: the `KeyValue` API, plus requests that the state machine interprets
// (native/core/src/store/redis.rs).
import { fromLatin1 } from '../base/bytes.js';
import { KiB, LIMITS } from '../base/limits.js';
import { createCodec } from '../client/codec.js';
import { KeyValueClient } from '../client/linked-key-value.js';
import type { Command } from '../client/options.js';
import { createCommand } from '../client/options.js';
import type { TypedHandleDeps } from '../client/view.js';
import { appliedWithoutResult, assertCommandOk, WriteCall, type ResultDecoder } from '../client/writes/call.js';
import type { AclScope } from '../kv/access/access.js';
import { COMMAND, COMMAND_FLAG, COMMAND_HEADER_BYTES, SMALLEST_KEY } from '../proto/command-batch.js';
import { type Reply, refuse, textOf } from './replies.js';
import type { Words } from './request-reader.js';

/** Commands that the state machine executes atomically. */
export interface Request {
  readonly commands: readonly Words[];
  /** The keys that determine the shards. Without keys, the request runs in the first shard. */
  readonly keys: Words;
  readonly resp3: boolean;
  /** Watched keys, each with the version stamp that WATCH returned. */
  readonly watched?: Iterable<readonly [key: string, stamp: string]> | undefined;
  /** If true, no command runs if a watched key has changed. */
  readonly ifUnchanged?: boolean;
  /** The whole request is rolled back if a command accesses a key outside this scope. */
  readonly fence?: AclScope | undefined;
}

/** Limited, because a request is retried once for each undeclared key in another shard. */
const UNNAMED_KEYS_MAX = 64;
const NAMED_KEYS_MAX = 16_000;

const ENDING = { done: 0, watchedKeyChanged: 1, undone: 2, keyMissing: 3 } as const;

export class Result {
  readonly revision: number;
  readonly #ending: number;
  readonly #bytes: Uint8Array | undefined;

  constructor(revision: number, ending: number, bytes: Uint8Array | undefined) {
    this.revision = revision;
    this.#ending = ending;
    this.#bytes = bytes;
  }

  get hasWatchedKeyChanged(): boolean {
    return this.#ending === ENDING.watchedKeyChanged;
  }

  /**
   * An undeclared key in another shard that a script tried to access, or undefined. If it is set, nothing was changed.
   */
  get missingKey(): Buffer | undefined {
    return this.#ending === ENDING.keyMissing ? Buffer.from(this.#bytes ?? SMALLEST_KEY) : undefined;
  }

  /** True if the replies were omitted, because the results of the whole batch must fit into one frame. */
  get isLeftOut(): boolean {
    return this.#bytes === undefined;
  }

  /**
   * Returns one reply per command. @throws RedisError if the request was rolled back; EraftError if the replies were
   * omitted.
   */
  replies(): Reply[] {
    if (this.#ending === ENDING.undone) refuse(textOf(this.#bytes) || 'ERR nothing was changed');
    if (this.#bytes === undefined)
      throw appliedWithoutResult(this.revision, 'its reply did not fit into the response of its batch');
    const list = Buffer.from(this.#bytes.buffer, this.#bytes.byteOffset, this.#bytes.length);
    const replies: Reply[] = [];
    for (let at = 0; at < list.length; at += 4 + list.readUInt32LE(at))
      replies.push(list.toString('latin1', at + 4, at + 4 + list.readUInt32LE(at)));
    return replies;
  }
}

const BYTES = createCodec('bytes', 'bytes');
const SHAPE: ResultDecoder = {
  isBlind: false,
  decode(_call, result, revision) {
    assertCommandOk(result, 'the command');
    return new Result(revision, result.revision, result.isValueOmitted ? undefined : result.copyValue());
  },
};

/** Returns false for empty and oversized keys. They never exist and cannot be written. */
export function isPossibleKey(key: Buffer): boolean {
  return key.length > 0 && key.length <= LIMITS.keyBytesMax;
}

export class RedisStore extends KeyValueClient {
  readonly parts: TypedHandleDeps = KeyValueClient.depsOf(this);
  /** True once a script has been retried because it used an undeclared key. */
  hasMissedKeys = false;
  /** The most recent pending retry of each script, by source. */
  readonly #reruns = new Map<string, Promise<Result>>();

  /**
   * Executes the request like any other write: exactly once, and in order with the other writes to its shard. If a
   * script needs undeclared keys in other shards, it is retried with those keys added.
   */
  async run(request: Request): Promise<Result> {
    const time = Date.now(); // constant across retries, because a script may derive keys from the time
    const result = await this.#runOnce(request, [], time);
    const { missingKey } = result;
    if (missingKey === undefined) return result;
    this.#demandAllNamed(request);
    this.hasMissedKeys = true;
    // Serialize the retries of one script. If it derives keys from a counter, concurrent runs would keep changing the
    // keys that it needs.
    const { clock, timeoutMs } = this.parts;
    const until = clock.now() + timeoutMs;
    const script = textOf(request.commands[0]?.[1]);
    const run = (): Promise<Result> => this.#runAgain(request, [missingKey], time, until);
    const again = this.#reruns.get(script)?.then(run, run) ?? run();
    this.#reruns.set(script, again);
    return await again.finally(() => this.#reruns.get(script) === again && this.#reruns.delete(script));
  }

  async #runAgain(request: Request, found: Buffer[], time: number, until: number): Promise<Result> {
    while (found.length <= UNNAMED_KEYS_MAX) {
      if (this.parts.clock.now() > until)
        refuse(
          'TRYAGAIN timed out discovering the keys that the script uses in other shards; nothing was changed. Pass all keys in KEYS',
        );
      const result = await this.#runOnce(request, found, time);
      const { missingKey } = result;
      if (missingKey === undefined) return result;
      found.unshift(missingKey);
    }
    return refuse(
      `CROSSSLOT the script uses more than ${UNNAMED_KEYS_MAX} undeclared keys in other shards, or declares too many keys; nothing was changed. Pass all keys in KEYS, at most ${NAMED_KEYS_MAX}`,
    );
  }

  /** Throws if the request has more keys than can be declared, unless they are all in one shard. */
  #demandAllNamed({ keys }: Request): void {
    if (keys.length <= NAMED_KEYS_MAX) return;
    const groups = new Set(keys.filter(isPossibleKey).map((key) => this.parts.shardMap.shardForKey(key).group));
    if (groups.size > 1 && new Set(keys.map(textOf)).size > NAMED_KEYS_MAX)
      refuse(`CROSSSLOT more than ${NAMED_KEYS_MAX} keys in several shards; nothing was changed. Send fewer keys per command`);
  }

  #runOnce(request: Request, found: Words, time: number): Promise<Result> {
    return new Promise((resolve, reject) => {
      const { parts } = this;
      parts.assertOpen();
      const call = new WriteCall(parts.turn.now() + parts.timeoutMs, resolve, reject, SHAPE, BYTES, []);
      parts.writes.submit(call, encode(request, found, time), undefined);
    });
  }
}

/**
 * Encodes a request as one `redis` command, followed by its watched and declared keys. It runs in the shard of the most
 * recently discovered key, which probably has further undeclared keys, or else in the shard of its greatest key.
 */
function encode(
  { commands, keys, resp3, watched = [], ifUnchanged, fence }: Request,
  found: Words,
  time: number,
): Command[] {
  const parts: Command[] = [];
  for (const [key, stamp] of watched) parts.push(createCommand(COMMAND.unchanged, fromLatin1(key), fromLatin1(stamp)));
  const value = listOf((fence ? [fence.read, fence.write, ...commands] : commands).map(listOf));
  const [key = parts[0]?.key ?? SMALLEST_KEY, ...others] = [...found, ...namedOf(keys, parts.length, value.length)];
  for (const other of others) parts.push(createCommand(COMMAND.uses, other));
  const flags =
    (resp3 ? COMMAND_FLAG.resp3 : 0) | (ifUnchanged ? COMMAND_FLAG.ifUnchanged : 0) | (fence ? COMMAND_FLAG.aclScoped : 0);
  return [{ kind: COMMAND.redis, flags, parts: parts.length, key, value, number: time }, ...parts];
}

/**
 * Returns the distinct keys in descending order. If they do not fit into a batch, returns only the greatest and the
 * least, since a shard that has both has all keys between them.
 */
function namedOf(keys: Words, parts: number, valueBytes: number): Words {
  const sorted = keys.filter(isPossibleKey).sort((a, b) => Buffer.compare(b, a));
  const all = sorted.filter((key, i) => sorted[i + 1]?.equals(key) !== true);
  const bytes = all.reduce((sum, key) => sum + COMMAND_HEADER_BYTES + key.length, valueBytes);
  const fits = parts + all.length <= NAMED_KEYS_MAX && bytes <= LIMITS.batchBytesMax - 64 * KiB;
  return fits ? all : all.filter((_, i) => i === 0 || i === all.length - 1);
}

function listOf(items: Words): Buffer {
  const list = Buffer.allocUnsafe(items.reduce((bytes, item) => bytes + 4 + item.length, 0));
  let at = 0;
  for (const item of items) {
    list.set(item, list.writeUInt32LE(item.length, at));
    at += 4 + item.length;
  }
  return list;
}
