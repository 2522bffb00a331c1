import type { Bytes } from '../base/bytes.js';
import type { CallOptions } from '../client/key-value.js';

/**
 * Your state, in memory. Each replica has one, and gives it the same commands in the same order.
 *
 * Results, questions and answers never leave the process: they can be any values.
 */
export interface StateMachine<Result = unknown, Question = unknown, Answer = unknown> {
  /**
   * Changes the state, and returns one result for each command. Both must follow from state and commands alone: no clock, no chance, no I/O.
   *
   * Refuse a command by its result. If this throws, the replica stops.
   *
   * @param commands - they share their memory: copy what you keep
   */
  apply(commands: readonly Uint8Array[]): readonly Result[];
  /** Answers from the state, and does not change it. What it throws rejects that call alone. */
  query(question: Question): Answer;
  /** The whole state, in pieces of any size. `apply` waits until the last one is taken, unless `concurrentSnapshot` is set. */
  snapshot(): Iterable<Bytes> | AsyncIterable<Bytes>;
  /** Forgets the state, and takes that of a snapshot: the same pieces in the same order. No `apply` or `query` comes meanwhile. */
  restore(pieces: AsyncIterable<Uint8Array>): Promise<void>;
  /** True: the pieces show the state at the call of `snapshot`, however it changes later. So `apply` need not wait. */
  readonly concurrentSnapshot?: boolean;
}

export interface QueryOptions extends CallOptions {
  /** Default 'linearizable': sees every command that was answered before, at any replica. 'stale': what this replica has now. */
  consistency?: 'linearizable' | 'stale';
}

/** @throws TypeError */
export function demandStateMachine(machine: Partial<StateMachine> | undefined): void {
  if (typeof machine === 'function')
    throw new TypeError('stateMachine must be an object, not its class: is a new missing?');
  for (const name of ['apply', 'query', 'snapshot', 'restore'] as const) {
    if (typeof machine?.[name] !== 'function')
      throw new TypeError(`stateMachine must be an object with apply, query, snapshot and restore: ${name} is missing`);
  }
}

/** @throws what `apply` throws; TypeError */
export function resultsOf(machine: StateMachine, commands: readonly Uint8Array[]): readonly unknown[] {
  const { length } = commands;
  const results = machine.apply(commands);
  if (Array.isArray(results) && results.length === length) return results;
  Promise.resolve(results).catch(() => undefined); // of an async apply, which must not end the process
  throw new TypeError(`apply must return an array with one result for each command (${length}), and no promise`);
}

/** @throws what `snapshot` throws; TypeError */
export function snapshotOf(machine: StateMachine): Iterable<Bytes> | AsyncIterable<Bytes> {
  const pieces = machine.snapshot();
  if (typeof pieces !== 'string' && !ArrayBuffer.isView(pieces)) return pieces;
  throw new TypeError('snapshot must return a list of pieces: write [piece]');
}

export function messageOf(thrown: unknown): string {
  return thrown instanceof Error ? thrown.message : String(thrown);
}
