// The store as this door uses it: `KeyValue`, and requests that the state machine interprets (native/core/src/store/redis.rs).
import { fromLatin1 } from '../base/bytes.js';
import { KiB, LIMITS } from '../base/limits.js';
import { codecOf } from '../client/codec.js';
import { LinkedKeyValue } from '../client/linked-key-value.js';
import type { Command } from '../client/options.js';
import { command } from '../client/options.js';
import type { ViewParts } from '../client/view.js';
import { appliedWithoutResult, demandOk, WriteCall, type WriteShape } from '../client/writes/call.js';
import type { Fence } from '../kv/access/access.js';
import { COMMAND, COMMAND_FLAG, COMMAND_HEADER_BYTES, FIRST_KEY } from '../proto/command-batch.js';
import { type Reply, refuse, textOf } from './replies.js';
import type { Words } from './request-reader.js';

/** Commands that run as one. */
export interface Request {
  readonly commands: readonly Words[];
  /** They choose the shards; without any it is the first one. */
  readonly keys: Words;
  readonly resp3: boolean;
  /** Keys, each with what WATCH has told of it. */
  readonly watched?: Iterable<readonly [key: string, stamp: string]> | undefined;
  /** Nothing runs if one of them has changed. */
  readonly ifUnchanged?: boolean;
  /** All is undone if one of them reaches beyond it. */
  readonly fence?: Fence | undefined;
}

/** A request runs again for each key that it misses. */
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

  /** Nothing was changed: a script has reached for this key, which it has not named and which is elsewhere. */
  get missingKey(): Buffer | undefined {
    return this.#ending === ENDING.keyMissing ? Buffer.from(this.#bytes ?? FIRST_KEY) : undefined;
  }

  /** The replies of a whole batch share one frame. */
  get isLeftOut(): boolean {
    return this.#bytes === undefined;
  }

  /** @throws RedisError, EraftError */
  replies(): Reply[] {
    if (this.#ending === ENDING.undone) refuse(textOf(this.#bytes) || 'ERR nothing was changed');
    if (this.#bytes === undefined)
      throw appliedWithoutResult(this.revision, 'its reply did not fit beside those of others');
    const list = Buffer.from(this.#bytes.buffer, this.#bytes.byteOffset, this.#bytes.length);
    const replies: Reply[] = [];
    for (let at = 0; at < list.length; at += 4 + list.readUInt32LE(at))
      replies.push(list.toString('latin1', at + 4, at + 4 + list.readUInt32LE(at)));
    return replies;
  }
}

const BYTES = codecOf('bytes', 'bytes');
const SHAPE: WriteShape = {
  blind: false,
  read(_call, result, revision) {
    demandOk(result, 'the command');
    return new Result(revision, result.revision, result.leftOut ? undefined : result.copyValue());
  },
};

/** Others are never there, and cannot be written. */
export function isPossibleKey(key: Buffer): boolean {
  return key.length > 0 && key.length <= LIMITS.keyBytesMax;
}

export class RedisStore extends LinkedKeyValue {
  readonly parts: ViewParts = LinkedKeyValue.partsOf(this);
  /** Some script does not name its keys, and was run again. */
  hasMissedKeys = false;
  /** The last one of each script. */
  readonly #reruns = new Map<string, Promise<Result>>();

  /** A write like any other: once, and in its place among those to its shard. */
  async run(request: Request): Promise<Result> {
    const time = Date.now(); // the same for each run: a script may make keys of it
    const result = await this.#runOnce(request, [], time);
    const { missingKey } = result;
    if (missingKey === undefined) return result;
    this.#demandAllNamed(request);
    this.hasMissedKeys = true;
    // One after the other: a script that counts to find its keys would find new ones each time.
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
          'TRYAGAIN keys of other shards were not found in time; nothing was changed. Pass the keys of a script in KEYS',
        );
      const result = await this.#runOnce(request, found, time);
      const { missingKey } = result;
      if (missingKey === undefined) return result;
      found.unshift(missingKey);
    }
    return refuse(
      `CROSSSLOT more than ${UNNAMED_KEYS_MAX} keys of other shards were not named, or were too many to be named; nothing was changed. Pass the keys of a script in KEYS, at most ${NAMED_KEYS_MAX}`,
    );
  }

  /** Keys that are too many to be named have to be in one shard. */
  #demandAllNamed({ keys }: Request): void {
    if (keys.length <= NAMED_KEYS_MAX) return;
    const groups = new Set(keys.filter(isPossibleKey).map((key) => this.parts.shards.of(key).group));
    if (groups.size > 1 && new Set(keys.map(textOf)).size > NAMED_KEYS_MAX)
      refuse(`CROSSSLOT more than ${NAMED_KEYS_MAX} keys in several shards; nothing was changed. Send fewer at once`);
  }

  #runOnce(request: Request, found: Words, time: number): Promise<Result> {
    return new Promise((resolve, reject) => {
      const { parts } = this;
      parts.demandOpen();
      const call = new WriteCall(parts.turn.now() + parts.timeoutMs, resolve, reject, SHAPE, BYTES, []);
      parts.writes.submit(call, encode(request, found, time), undefined);
    });
  }
}

/** It runs in the shard of the key that it has missed last, which is likely to have more such; else in that of its greatest one. */
function encode(
  { commands, keys, resp3, watched = [], ifUnchanged, fence }: Request,
  found: Words,
  time: number,
): Command[] {
  const parts: Command[] = [];
  for (const [key, stamp] of watched) parts.push(command(COMMAND.unchanged, fromLatin1(key), fromLatin1(stamp)));
  const value = listOf((fence ? [fence.read, fence.write, ...commands] : commands).map(listOf));
  const [key = parts[0]?.key ?? FIRST_KEY, ...others] = [...found, ...namedOf(keys, parts.length, value.length)];
  for (const other of others) parts.push(command(COMMAND.uses, other));
  const flags =
    (resp3 ? COMMAND_FLAG.resp3 : 0) | (ifUnchanged ? COMMAND_FLAG.ifUnchanged : 0) | (fence ? COMMAND_FLAG.fenced : 0);
  return [{ kind: COMMAND.redis, flags, parts: parts.length, key, value, number: time }, ...parts];
}

/** Each once, descending. Of more than a batch holds the greatest and the least: one shard that has these has all. */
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
