// Implements the KeyValue methods: validates the arguments of each call and submits it to the read or write router. See
// key-value.ts for the documentation of the methods.

import { type Bytes, demandBytes } from '../base/bytes.js';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { traced } from '../base/tracing.js';
import { COMMAND, COMMAND_FLAG } from '../proto/command-batch.js';
import { decodeStatusReply } from '../proto/control-frames.js';
import { DEFAULT_GROUP, FRAME, FRAME_HEADER_BYTES, writeFrameHeader } from '../proto/frame.js';
import { CONSISTENCY, READ_FLAG } from '../proto/read-batch.js';
import { parseClusterStatus } from '../proto/status.js';
import { aborted, type PendingCalls } from './call.js';
import { type Codec, codecOf } from './codec.js';
import type {
  CallOptions,
  ClusterStatus,
  Condition,
  Decision,
  E,
  Encoding,
  Entry,
  Expiring,
  Held,
  KeyValue,
  LockOptions,
  Operation,
  ReadOptions,
  ScanOptions,
  Watch,
  WatchOptions,
  WriteOptions,
  Written,
} from './key-value.js';
import { lock } from './lock.js';
import type { Command } from './options.js';
import {
  CALL_NAMES,
  conditionCommand,
  demandInteger,
  demandNames,
  demandOptions,
  demandWrite,
  flagOf,
  incrementCommand,
  operationCommand,
  READ_NAMES,
  type ReadMode,
  readModeOf,
  signalOf,
  timeoutOf,
  transactCommand,
  ttlOf,
} from './options.js';
import { demandRange, rangeOf } from './range.js';
import { ReadCall, type ReadWant } from './reads/call.js';
import type { DirectReads } from './reads/direct.js';
import type { ReadRouter } from './reads/router.js';
import { scanOf } from './reads/scan.js';
import type { Turn } from './turn.js';
import type { HistoryParts } from './watches/history.js';
import { watchOf } from './watches/watch.js';
import {
  APPEND,
  BLIND,
  INCREMENT,
  shapeOfDeletion,
  TOUCH,
  TRANSACT,
  WITH_PREVIOUS,
  WriteCall,
  type WriteShape,
} from './writes/call.js';
import { Deletion } from './writes/deletion.js';

/** The components that all typed handles of one store share. */
export interface ViewParts extends HistoryParts {
  readonly reads: ReadRouter;
  readonly direct: DirectReads | undefined;
  readonly pending: PendingCalls;
  readonly turn: Turn;
  readonly clock: Clock;
  close(timeoutMs: number): Promise<void>;
}

const NO_KEYS: readonly unknown[] = [];
const NO_BYTES = new Uint8Array(0);

type Resolve = (value: never) => void;
type Reject = (error: unknown) => void;
type Executor<T> = (resolve: (value: T) => void, reject: Reject) => void;

const promiseOf = <T>(executor: Executor<T>): Promise<T> => new Promise(executor);

/** A store with a fixed choice of key and value encodings. `as()` creates further handles on the same store. */
export class View<K, V> implements KeyValue<K, V> {
  readonly #parts: ViewParts;
  readonly #codec: Codec<K, V>;

  constructor(parts: ViewParts, codec: Codec<K, V>) {
    this.#parts = parts;
    this.#codec = codec;
  }

  /** Runs `executor` in a traced promise. Exceptions become rejections, so that no method throws synchronously. */
  #call<T>(operation: string, key: Bytes | undefined, executor: Executor<T>): Promise<T> {
    return traced(this.#parts.source, operation, key, promiseOf<T>, executor);
  }

  // Reads.

  get(key: Bytes, o?: ReadOptions): Promise<V | undefined> {
    return this.#call('get', key, (resolve, reject) => this.#read(resolve, reject, 'value', key, o));
  }

  getEntry(key: Bytes, o?: ReadOptions): Promise<Entry<K, V> | undefined> {
    return this.#call('getEntry', key, (resolve, reject) => this.#read(resolve, reject, 'entry', key, o));
  }

  has(key: Bytes, o?: ReadOptions): Promise<boolean> {
    return this.#call('has', key, (resolve, reject) => this.#read(resolve, reject, 'existence', key, o));
  }

  getMany(keys: readonly Bytes[], o?: ReadOptions): Promise<(Entry<K, V> | undefined)[]> {
    return this.#call('getMany', undefined, (resolve, reject) => {
      if (!Array.isArray(keys)) throw new TypeError('keys must be an array');
      for (const key of keys) demandBytes(key, 'key');
      if (keys.length === 0) {
        demandNames('a read', o, READ_NAMES);
        this.#signalOf(o);
        readModeOf(o);
        this.#parts.demandOpen();
        resolve([]);
        return;
      }
      this.#readKeys(resolve, reject, 'entries', keys, keys.map(this.#codec.keyOf), o);
    });
  }

  scan(o?: ScanOptions): AsyncIterable<Entry<K, V>> & { pages(): AsyncIterable<readonly Entry<K, V>[]> } {
    return scanOf(this.#parts, this.#codec, o);
  }

  watch(o?: WatchOptions): Watch<K, V> {
    return watchOf(this.#parts, this.#codec, o);
  }

  #read(resolve: Resolve, reject: Reject, want: ReadWant, key: Bytes, o: ReadOptions | undefined): void {
    demandBytes(key, 'key');
    this.#readKeys(resolve, reject, want, [key], want === 'entry' ? [this.#codec.keyOf(key)] : NO_KEYS, o);
  }

  #readKeys(
    resolve: Resolve,
    reject: Reject,
    want: ReadWant,
    keys: readonly Bytes[],
    given: readonly unknown[],
    o: ReadOptions | undefined,
  ): void {
    demandNames('a read', o, READ_NAMES);
    const signal = this.#signalOf(o);
    const mode = readModeOf(o);
    const deadline = this.#deadlineOf(o);
    if (want === 'value' && this.#answersAtOnce(resolve, keys[0] as Bytes, mode)) return;
    const { consistency, minRevision } = mode;
    const call = new ReadCall(deadline, resolve, reject, want, this.#codec, given, keys.length);
    const together = keys.length > 1 && consistency === CONSISTENCY.stale ? READ_FLAG.together : 0;
    const flags = want === 'existence' ? READ_FLAG.noValues : together;
    this.#parts.reads.submit(call, keys, { consistency, minRevision, flags }, signal);
  }

  #answersAtOnce(resolve: Resolve, key: Bytes, mode: ReadMode): boolean {
    const { direct } = this.#parts;
    const value = direct === undefined ? null : direct.get(key, mode);
    if (value !== null) resolve((value && this.#codec.value(value)) as never);
    return value !== null;
  }

  // Writes.

  put(key: Bytes, value: Bytes, o?: WriteOptions & Expiring): Promise<Written<Entry<K, V>>> {
    return this.#call('put', key, (resolve, reject) => {
      demandBytes(key, 'key');
      demandBytes(value, 'value');
      demandWrite('put', o);
      this.#replace(resolve, reject, COMMAND.put, key, value, ttlOf(o), o);
    });
  }

  delete(key: Bytes, o?: WriteOptions): Promise<Written<Entry<K, V>>> {
    return this.#call('delete', key, (resolve, reject) => {
      demandBytes(key, 'key');
      demandWrite('delete', o);
      this.#replace(resolve, reject, COMMAND.delete, key, NO_BYTES, 0, o);
    });
  }

  append(key: Bytes, suffix: Bytes, o?: CallOptions): Promise<{ revision: number; length: number }> {
    return this.#call('append', key, (resolve, reject) => {
      demandBytes(key, 'key');
      demandBytes(suffix, 'suffix');
      demandWrite('append', o);
      this.#write(resolve, reject, APPEND, NO_KEYS, [commandOf(COMMAND.append, 0, key, suffix, 0)], o);
    });
  }

  increment(key: Bytes, by = 1, o?: CallOptions & Expiring): Promise<{ revision: number; value: number }> {
    return this.#call('increment', key, (resolve, reject) => {
      demandBytes(key, 'key');
      if (typeof by === 'object') throw new TypeError('by must be a number: write increment(key, 1, options)');
      demandInteger(by, 'by', -Number.MAX_SAFE_INTEGER);
      demandWrite('increment', o);
      this.#write(resolve, reject, INCREMENT, NO_KEYS, [incrementCommand(key, by, ttlOf(o))], o);
    });
  }

  touch(key: Bytes, ttlMs: number | null, o?: CallOptions): Promise<boolean> {
    return this.#call('touch', key, (resolve, reject) => {
      demandBytes(key, 'key');
      if (ttlMs !== null) demandInteger(ttlMs, 'ttlMs', 1);
      demandWrite('touch', o);
      this.#write(resolve, reject, TOUCH, NO_KEYS, [commandOf(COMMAND.touch, 0, key, NO_BYTES, ttlMs ?? 0)], o);
    });
  }

  deleteRange(
    o: Omit<ScanOptions, 'snapshot' | 'pageBytes' | 'keysOnly'>,
    second?: never,
  ): Promise<{ revision: number; count: number }> {
    return this.#call('deleteRange', undefined, (resolve, reject) => {
      demandRange(o, second);
      const range = rangeOf(o);
      if (o.limit !== undefined) demandInteger(o.limit, 'limit', 0);
      const deletion = new Deletion(range, o.limit ?? Number.POSITIVE_INFINITY, flagOf(o.reverse, 'reverse'));
      this.#write(resolve, reject, shapeOfDeletion(deletion), NO_KEYS, [], o);
    });
  }

  compareAndSwap(when: Condition, value: Bytes, o?: CallOptions & Expiring): Promise<Decision<Entry<K, V>>> {
    return this.#call('compareAndSwap', when?.key, (resolve, reject) => {
      const condition = conditionCommand(when);
      demandBytes(value, 'value');
      demandWrite('compareAndSwap', o);
      const put = commandOf(COMMAND.put, 0, condition.key, value, ttlOf(o));
      const keys = [this.#codec.keyOf(condition.key)];
      this.#write(resolve, reject, TRANSACT, keys, [transactCommand(2), condition, put], o);
    });
  }

  transact(
    ops: readonly Operation[],
    o?: CallOptions & { when?: readonly Condition[] },
  ): Promise<Decision<Entry<K, V>>> {
    return this.#call('transact', undefined, (resolve, reject) => {
      if (!Array.isArray(ops)) throw new TypeError('operations must be an array');
      demandWrite('transact', o);
      if (o?.when !== undefined && !Array.isArray(o.when)) throw new TypeError('when must be an array of conditions');
      const conditions = (o?.when ?? []).map(conditionCommand);
      const parts = [...conditions, ...ops.map(operationCommand)];
      if (parts.length === 0) throw new RangeError('a transaction needs at least one condition or operation');
      const keys = conditions.map((condition) => this.#codec.keyOf(condition.key));
      // The header counts in 16 bits. Clamping is safe, because a larger transaction is rejected for having too many
      // commands.
      this.#write(resolve, reject, TRANSACT, keys, [transactCommand(Math.min(parts.length, 0xffff)), ...parts], o);
    });
  }

  /**
   * Atomically increments the counter at `key`, and stores `value` under `key` followed by the new count.
   * `ReplicatedStateMachine` uses this to append to its journal.
   */
  protected journal(key: Bytes, value: Bytes, o?: CallOptions): Promise<{ revision: number; value: number }> {
    return new Promise((resolve, reject) =>
      this.#write(resolve, reject, INCREMENT, NO_KEYS, [commandOf(COMMAND.journal, 0, key, value, 0)], o),
    );
  }

  #replace(
    resolve: Resolve,
    reject: Reject,
    kind: number,
    key: Bytes,
    value: Bytes,
    ttlMs: number,
    o: WriteOptions | undefined,
  ): void {
    const previous = flagOf(o?.previous, 'previous');
    const command = commandOf(kind, previous ? COMMAND_FLAG.previous : 0, key, value, ttlMs);
    if (previous) this.#write(resolve, reject, WITH_PREVIOUS, [this.#codec.keyOf(key)], [command], o);
    else this.#write(resolve, reject, BLIND, NO_KEYS, [command], o);
  }

  #write(
    resolve: Resolve,
    reject: Reject,
    shape: WriteShape,
    keys: readonly unknown[],
    commands: readonly Command[],
    o: CallOptions | undefined,
  ): void {
    const signal = this.#signalOf(o);
    const call = new WriteCall(this.#deadlineOf(o), resolve, reject, shape, this.#codec, keys);
    this.#parts.writes.submit(call, commands, signal);
  }

  #signalOf(o: CallOptions | undefined): AbortSignal | undefined {
    demandOptions(o);
    const signal = signalOf(o);
    if (signal?.aborted) throw aborted(signal, 'not-applied');
    return signal;
  }

  #deadlineOf(o: CallOptions | undefined): number {
    this.#parts.demandOpen();
    return this.#parts.turn.now() + timeoutOf(o?.timeoutMs, this.#parts.timeoutMs);
  }

  // Locks, status and closing.

  lock(name: Bytes, o?: LockOptions): Promise<Held> {
    return traced(this.#parts.source, 'lock', name, () => lock(this.#parts, name, o));
  }

  async holder(name: Bytes, o?: ReadOptions): Promise<{ value: V; token: number } | undefined> {
    const entry = await this.getEntry(name, o);
    return entry && { value: entry.value, token: entry.revision };
  }

  as<A extends E, B extends E>(key: A, value: B): KeyValue<Encoding[A], Encoding[B]> {
    return new View(this.#parts, codecOf(key, value));
  }

  async status(o?: CallOptions): Promise<ClusterStatus> {
    demandNames('status', o, CALL_NAMES);
    const signal = this.#signalOf(o);
    const deadline = this.#deadlineOf(o);
    const frame = new Uint8Array(FRAME_HEADER_BYTES);
    writeFrameHeader(frame, 0, FRAME.status, DEFAULT_GROUP, 0, 0);
    return await this.#parts.singles.ask({
      frame,
      kind: FRAME.status,
      answerKind: FRAME.statusReply,
      what: 'the status request',
      deadline,
      signal,
      generation: undefined,
      decode: (body) => parseClusterStatus(decodeStatusReply(body)),
    });
  }

  async close(o?: { timeoutMs?: number | undefined }): Promise<void> {
    demandOptions(o);
    await this.#parts.close(timeoutOf(o?.timeoutMs, this.#parts.timeoutMs));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}

function commandOf(kind: number, flags: number, key: Bytes, value: Bytes, number: number): Command {
  return { kind, flags, parts: 0, key, value, number };
}

/** Creates the error for calls that are made after the store was closed. */
export function closedError(): EraftError {
  return new EraftError('ERAFT_CLOSED', 'the store is closed: open a new one', { outcome: 'not-applied' });
}
