import type { Bytes } from '../base/bytes.js';
import type { CallOptions } from '../client/key-value.js';

/**
 * The interface that your state implements to be replicated by a `ReplicatedStateMachine`. Each node has its
 * own instance, and applies the same commands to it in the same order.
 *
 * The methods run on the event loop that also sends heartbeats, so each query, and any 64 commands, must take much less
 * time than `electionTimeoutMs`.
 *
 * Results and queries never leave the process and are not copied. They can be any values, but do
 * not return an object that a later command modifies.
 *
 * @typeParam Result - The result of one command.
 * @typeParam Query - The argument of `query`.
 * @typeParam QueryResult - The result of `query`.
 * @example
 * class Counter implements StateMachine<number, 'sum', number> {
 *   sum = 0;
 *   apply(commands: readonly Uint8Array[]) {
 *     return commands.map((command) => (this.sum += Number(Buffer.from(command).toString())));
 *   }
 *   query(_query: 'sum') {
 *     return this.sum;
 *   }
 *   snapshot() {
 *     return [String(this.sum)];
 *   }
 *   async restore(pieces: AsyncIterable<Uint8Array>) {
 *     for await (const piece of pieces) this.sum = Number(Buffer.from(piece).toString());
 *   }
 * }
 */
export interface StateMachine<Result = unknown, Query = unknown, QueryResult = unknown> {
  /**
   * Applies committed commands to the state. It must be synchronous, and depend only on the state and the commands.
   * They are applied again after a restart, so it must have no other effects. State that is kept on disk must include
   * the last position, and skip the commands up to it: see docs/how-to/operate/state-machine.md.
   *
   * To reject a command, return a result that says so. If this method throws, the node stops with `ERAFT_FAILED`.
   *
   * @param commands - From 1 to 64 commands, in order. Calls are sized to take about 10 ms, or twice as long as with
   *   one command, so their boundaries differ between nodes and restarts. The commands share one buffer, so copy any
   *   bytes that you keep.
   * @param firstPosition - `commands[i]` has the position `firstPosition + i`. Positions count the cluster's commands
   *   from 1, and are the same on all nodes.
   * @returns One result per command, in the same order. The result of a skipped command is ignored.
   */
  apply(commands: readonly Uint8Array[], firstPosition: number): readonly Result[];
  /**
   * Reads from the state, and must not modify it. If this method throws, only that query is rejected.
   *
   * @param query - The value that was passed to `ReplicatedStateMachine.query`.
   */
  query(query: Query): QueryResult;
  /**
   * Serializes the whole state. If this method throws or stalls for a minute, the snapshot fails and is retried later.
   * On full disks it is called twice, first to measure the snapshot.
   *
   * `apply` resumes at once if the result is an array of strings, or `concurrentSnapshot` is set. Otherwise it pauses
   * until the last piece has been read. Beyond the first 64 MiB, pieces are read only as fast as they are replicated.
   *
   * @returns Strings or byte arrays of any size, as an array, a generator or a stream.
   */
  snapshot(): Iterable<Bytes> | AsyncIterable<Bytes>;
  /**
   * Replaces the whole state with that of a snapshot. It may be called on an instance that already has state, and is
   * called again if reading the snapshot is interrupted. `apply` and `query` are not called until it resolves. If it
   * throws, the node stops.
   *
   * @param pieces - The pieces that `snapshot` produced, as bytes, with the same order and boundaries. All of them must
   *   be read.
   */
  restore(pieces: AsyncIterable<Uint8Array>): Promise<void>;
  /**
   * Set this to true to let `apply` run while a snapshot is being read. `snapshot` must then capture a copy or an
   * immutable version of the state before it returns. Note that a generator's body runs only later. Default: false.
   */
  readonly concurrentSnapshot?: boolean;
}

/** Options for `ReplicatedStateMachine.propose`. */
export interface ProposeOptions extends CallOptions {
  /**
   * Accepts the command on full disks too, until a quarter of their reserve is used. Set it on commands that shrink the
   * state, and then call `snapshot()` to free the space. Default: false.
   */
  useReserve?: boolean;
}

/** Options for `ReplicatedStateMachine.query`. */
export interface QueryOptions extends CallOptions {
  /**
   * `'linearizable'` (the default) observes every command that was acknowledged on any node before the call. `'stale'`
   * reads the local state without contacting other nodes, and may return old data.
   */
  consistency?: 'linearizable' | 'stale';
}

/** @throws TypeError if `stateMachine` does not implement `StateMachine`. */
export function assertStateMachine(stateMachine: Partial<StateMachine> | undefined): void {
  if (typeof stateMachine === 'function')
    throw new TypeError('stateMachine must be an instance, not a class. Did you forget `new`?');
  for (const name of ['apply', 'query', 'snapshot', 'restore'] as const) {
    if (typeof stateMachine?.[name] !== 'function')
      throw new TypeError(`stateMachine must be an object with apply, query, snapshot and restore: ${name} is missing`);
  }
}

/**
 * Calls `stateMachine.apply`, and passes on any error that it throws.
 *
 * @throws TypeError if it does not return one result per command.
 */
export function applyChecked(
  stateMachine: StateMachine,
  commands: readonly Uint8Array[],
  firstPosition: number,
): readonly unknown[] {
  const { length } = commands;
  const results = stateMachine.apply(commands, firstPosition);
  if (Array.isArray(results) && results.length === length) return results;
  Promise.resolve(results).catch(() => undefined); // avoid an unhandled rejection if `apply` is async
  throw new TypeError(`apply must synchronously return an array with one result per command (expected ${length})`);
}

/**
 * Calls `stateMachine.snapshot`, and passes on any error that it throws.
 *
 * @throws TypeError unless it returns an iterable of pieces.
 */
export function snapshotChecked(stateMachine: StateMachine): Iterable<Bytes> | AsyncIterable<Bytes> {
  const pieces = stateMachine.snapshot();
  if (!(Symbol.iterator in Object(pieces) || Symbol.asyncIterator in Object(pieces))) {
    Promise.resolve(pieces).catch(() => undefined); // avoid an unhandled rejection if `snapshot` is async
    throw new TypeError('snapshot must return an iterable of pieces. To use await, declare it as async *snapshot()');
  }
  if (typeof pieces !== 'string' && !ArrayBuffer.isView(pieces)) return pieces;
  throw new TypeError('snapshot must return an iterable of pieces. Wrap a single piece in an array: [piece]');
}

export function isArrayOfStrings(pieces: Iterable<Bytes> | AsyncIterable<Bytes>): pieces is readonly string[] {
  return Array.isArray(pieces) && pieces.every((piece) => typeof piece === 'string');
}
