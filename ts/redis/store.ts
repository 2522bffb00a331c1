// The store as this door uses it: `KeyValue`, and requests that the state machine interprets (native/core/src/store/redis.rs).
import { LIMITS } from '../base/limits.js';
import { codecOf } from '../client/codec.js';
import { LinkedKeyValue } from '../client/linked-key-value.js';
import { command } from '../client/options.js';
import type { ViewParts } from '../client/view.js';
import { appliedWithoutResult, demandOk, WriteCall, type WriteShape } from '../client/write-call.js';
import type { Command } from '../client/write-intake.js';
import type { Fence } from '../kv/access.js';
import { COMMAND, COMMAND_FLAG, FIRST_KEY } from '../proto/command-batch.js';
import { bytesOf, type Reply, refuse, textOf } from './replies.js';
import type { Words } from './request-reader.js';

/** Commands that run as one. */
export interface Request {
  readonly commands: readonly Words[];
  /** They choose the shard; without any it is the first one. */
  readonly keys: Words;
  readonly resp3: boolean;
  /** Keys, each with what WATCH has told of it. */
  readonly watched?: Iterable<readonly [key: string, stamp: string]> | undefined;
  /** Nothing runs if one of them has changed. */
  readonly ifUnchanged?: boolean;
  /** All is undone if one of them reaches beyond it. */
  readonly fence?: Fence | undefined;
}

const ENDING = { done: 0, watchedKeyChanged: 1, undone: 2 } as const;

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

  /** A write like any other: once, and in its place among those to its shard. */
  run(request: Request): Promise<Result> {
    return new Promise((resolve, reject) => {
      const { parts } = this;
      parts.demandOpen();
      const call = new WriteCall(parts.turn.now() + parts.timeoutMs, resolve, reject, SHAPE, BYTES, []);
      parts.writes.submit(call, encode(request), undefined);
    });
  }
}

function encode({ commands, keys, resp3, watched = [], ifUnchanged, fence }: Request): Command[] {
  const parts: Command[] = [];
  for (const [key, stamp] of watched) parts.push(command(COMMAND.unchanged, bytesOf(key), bytesOf(stamp)));
  // A shard is a range: with the least key and the greatest it has all.
  const possible = keys.filter(isPossibleKey);
  const outermost = (side: number): Buffer => possible.reduce((a, b) => (Buffer.compare(a, b) === side ? a : b));
  const key = possible.length > 0 ? outermost(-1) : (parts[0]?.key ?? FIRST_KEY);
  if (possible.length > 1) parts.push(command(COMMAND.uses, outermost(1)));
  const flags =
    (resp3 ? COMMAND_FLAG.resp3 : 0) | (ifUnchanged ? COMMAND_FLAG.ifUnchanged : 0) | (fence ? COMMAND_FLAG.fenced : 0);
  const value = listOf((fence ? [fence.read, fence.write, ...commands] : commands).map(listOf));
  return [{ kind: COMMAND.redis, flags, parts: parts.length, key, value, number: Date.now() }, ...parts];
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
