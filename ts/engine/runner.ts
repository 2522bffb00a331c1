import type { Bytes } from '../base/bytes.js';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { type Batch, decodeBatch } from './batch.js';
import { piecesOf } from './pieces.js';
import { type Head, type Mark, NO_SNAPSHOT, type Rows } from './rows.js';
import { messageOf, resultsOf, type StateMachine, snapshotOf } from './state-machine.js';

/** What a batch takes in the store besides its own bytes, about. */
const ROW_BYTES = 64;
const RETRY_MS = 20;

export interface RunnerListener {
  onResults(batch: Batch, results: readonly unknown[]): void;
  /** The state is whole, and may have got on. */
  onProgress(): void;
  /** It has all that the store of this replica had a moment ago. */
  onCaughtUp(): void;
  onFailed(error: unknown): void;
}

// SAFETY: the state of the user's machine.
// Claim:   whenever it is asked, or a snapshot is taken, it is the result of the batches 1 to `position`, each applied once.
// Why:     the store holds only what is committed, and numbers batches without gaps. Only the batch `position + 1` is applied; where
//          that is gone, the snapshot is read. From the beginning of a restore to its undisturbed end the state is not whole. After
//          an `apply` that threw it never is again.
// Rests:   the newest batch is never dropped, so a gap shows (snapshots.ts).
// Checked: test/engine/simulation.test.ts; test/engine/runner.test.ts.
/** Feeds the user's state machine from the store of this replica. Nobody else changes that machine. */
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
  /** A snapshot is being taken. */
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

  /** May the machine be asked, and has it applied this batch? */
  has(position: number): boolean {
    return this.#isWhole && !this.#isStopped && position <= this.#mark.position;
  }

  /** The store may have more. */
  wake(): void {
    this.#hasNews = true;
    if (this.#isRunning) return;
    this.#isRunning = true;
    queueMicrotask(() => void this.#run());
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Lets `take` have the pieces of the state at `mark`. One at a time, and only while the state is whole. */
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

  /** What keeps the pieces from coming is no fault of the machine, and counts whatever the machine makes of it. */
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
        throw new TypeError('restore has returned before it had read all pieces');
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
  const advice = 'The replica has stopped, and nothing is lost. Correct the state machine, and open it again';
  return new EraftError('ERAFT_CANNOT_APPLY', `the state machine cannot ${what}: ${messageOf(cause)}. ${advice}`, {
    cause,
  });
}
