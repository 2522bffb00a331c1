import type { Bytes } from '../base/bytes.js';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { type Batch, decodeBatch } from './batch.js';
import { piecesOf } from './pieces.js';
import { type Head, type Mark, NO_SNAPSHOT, type Rows } from './rows.js';
import { messageOf, resultsOf, type StateMachine, snapshotOf } from './state-machine.js';

/** The approximate storage overhead per batch. */
const ROW_BYTES = 64;
const RETRY_MS = 20;

export interface RunnerListener {
  onResults(batch: Batch, results: readonly unknown[]): void;
  /** Called when the state is valid and may have advanced. */
  onProgress(): void;
  /** Called when the state machine has applied all batches that the last scan of the local store found. */
  onCaughtUp(): void;
  onFailed(error: unknown): void;
}

// SAFETY: the state of the application's state machine.
// Claim:   whenever the state is queried or snapshotted, it is the result of applying batches 1 to `position` once
//          each.
// Why:     the store holds only committed batches, and numbers them without gaps. Only batch `position + 1` is ever
//          applied. If that batch was deleted, the snapshot is restored instead. The state counts as invalid from the
//          start of a restore until a restore succeeds, and is never used again after `apply` has thrown.
// Assumes: the newest batch is never deleted, so a gap is always detected (snapshots.ts).
// Tested:  test/engine/simulation.test.ts; test/engine/runner.test.ts.
/**
 * Applies the journal in the local store to the application's state machine. No other class modifies that state
 * machine.
 */
export class Runner {
  readonly #machine: StateMachine;
  readonly #rows: Rows;
  readonly #clock: Clock;
  readonly #listener: RunnerListener;
  #mark: Mark = NO_SNAPSHOT;
  #isWhole = false;
  #isStopped = false;
  #isRunning = false;
  #hasNews = false;
  /** Settles when the snapshot in progress has been read from the state machine. Null if there is none. */
  #taking: Promise<unknown> | null = null;

  constructor(machine: StateMachine, rows: Rows, clock: Clock, listener: RunnerListener) {
    this.#machine = machine;
    this.#rows = rows;
    this.#clock = clock;
    this.#listener = listener;
  }

  get mark(): Mark {
    return this.#mark;
  }

  /** Returns whether the state machine can be queried and has applied the batch at `position`. */
  has(position: number): boolean {
    return this.#isWhole && !this.#isStopped && position <= this.#mark.position;
  }

  /** Schedules a check of the local store for new batches. */
  wake(): void {
    this.#hasNews = true;
    if (this.#isRunning) return;
    this.#isRunning = true;
    queueMicrotask(() => void this.#run());
  }

  stop(): void {
    this.#isStopped = true;
  }

  /**
   * Passes `consume` the pieces of a snapshot at the position `applied`. The caller must take only one snapshot at a
   * time, and only while the state is valid.
   */
  async capture<T>(take: (pieces: Iterable<Bytes> | AsyncIterable<Bytes>) => Promise<T>): Promise<T> {
    const taken = take(snapshotOf(this.#machine));
    const end = (): void => {
      this.#taking = null;
    };
    this.#taking = taken.then(end, end);
    return await taken;
  }

  async #run(): Promise<void> {
    while (this.#hasNews && !this.#isStopped) {
      this.#hasNews = false;
      try {
        if (!this.#isWhole) await this.#restore();
        await this.#follow();
      } catch (error) {
        if (this.#isStopped) break;
        if (EraftError.is(error) && error.retryable) this.#clock.after(RETRY_MS, () => this.wake());
        else this.#fail(error);
      }
    }
    this.#isRunning = false;
  }

  async #follow(): Promise<void> {
    for await (const page of this.#rows.batches(this.#mark.position)) {
      while (this.#taking !== null && this.#machine.concurrentSnapshot !== true) await this.#taking;
      for (const { position, batch } of page) {
        if (this.#isStopped) return;
        if (position !== this.#mark.position + 1) {
          this.#isWhole = false;
          this.#hasNews = true;
          return;
        }
        this.#apply(position, batch);
      }
      this.#listener.onProgress();
    }
    this.#listener.onCaughtUp();
  }

  #apply(position: number, bytes: Uint8Array): void {
    const batch = decodeBatch(bytes);
    this.#mark = { position, journalBytes: this.#mark.journalBytes + bytes.length + ROW_BYTES };
    try {
      this.#listener.onResults(batch, resultsOf(this.#machine, batch.commands));
    } catch (cause) {
      this.#fail(cannot(`apply batch ${position}`, cause));
    }
  }

  async #restore(): Promise<void> {
    await this.#taking;
    const head = await this.#rows.head('stale');
    if (head.id !== 0) await this.#read(head);
    this.#mark = { position: head.position, journalBytes: head.journalBytes };
    this.#isWhole = true;
    this.#listener.onProgress();
  }

  /**
   * Restores the state machine from a snapshot. An error in reading the chunks takes precedence over the outcome of
   * `restore`, even if `restore` catches it, because the state machine did not cause it.
   */
  async #read(head: Head): Promise<void> {
    let trouble: unknown;
    const pieces = piecesOf(
      (async function* (chunks) {
        try {
          yield* chunks;
        } catch (error) {
          trouble = error;
          throw error;
        }
      })(this.#rows.chunks(head)),
      head.bytes,
    );
    try {
      await this.#machine.restore(pieces);
      if ((await pieces.next()).done !== true)
        throw new TypeError('restore returned before it had read all snapshot pieces');
    } catch (cause) {
      trouble ??= cannot('restore its snapshot', cause);
    }
    await pieces.return(undefined);
    if (trouble !== undefined) throw trouble;
  }

  #fail(error: unknown): void {
    this.stop();
    this.#listener.onFailed(error);
  }
}

function cannot(what: string, cause: unknown): EraftError {
  const advice = 'The node has stopped and no data is lost. Fix the state machine and open the node again';
  return new EraftError('ERAFT_CANNOT_APPLY', `the state machine cannot ${what}: ${messageOf(cause)}. ${advice}`, {
    cause,
  });
}
