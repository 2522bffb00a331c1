import { assertBytes, type Bytes } from '../base/bytes.js';
import { sleep } from '../base/clock.js';
import { isArrayOfStrings, type StateMachine, snapshotChecked } from '../state-machine/state-machine.js';
import type { Oracle, TrackedInstance } from './oracle.js';
import type { ProcessClock } from './virtual-clock.js';
import type { World } from './world.js';

/**
 * The longest delay that is added to writing or restoring a snapshot, so that commands and faults interleave with it.
 */
const SNAPSHOT_DELAY_MS_MAX = 40;

/**
 * Wraps the application's state machine on one simulated node. Every call goes through the oracle, which compares it
 * with a reference instance of that state machine.
 *
 * The oracle must know how many commands a restored state includes. The wrapper therefore puts that number before the
 * pieces that the application's `snapshot` yields, and removes it in `restore`.
 */
export class ObservedStateMachine implements StateMachine {
  /** The application's instance, with the oracle's bookkeeping for it. */
  readonly tracked: TrackedInstance;
  /** True if commands may be applied while a snapshot is being written. */
  readonly concurrentSnapshot: boolean;
  readonly counts = { snapshots: 0, restores: 0 };
  readonly #world: World;
  readonly #oracle: Oracle;
  readonly #clock: ProcessClock;

  constructor(world: World, oracle: Oracle, tracked: TrackedInstance, clock: ProcessClock) {
    this.tracked = tracked;
    this.#clock = clock;
    this.concurrentSnapshot = this.tracked.instance.concurrentSnapshot === true;
    this.#world = world;
    this.#oracle = oracle;
  }

  /**
   * Returns the ids that the test workload gave the commands, so that each caller can check that it got its own result.
   */
  apply(commands: readonly Uint8Array[], firstPosition: number): number[] {
    return this.#oracle.apply(this.tracked, commands, firstPosition);
  }

  /**
   * Has the oracle check the application's answer to `query`. Returns the number of commands applied so far, instead of
   * that answer.
   */
  query(query: unknown): number {
    this.#oracle.checkQuery(this.tracked, query);
    return this.tracked.appliedCount;
  }

  snapshot(): string[] | AsyncIterable<Bytes> {
    const { name, instance, appliedCount, onDiskCountMax, withClock } = this.tracked;
    // After a restart, state on disk is ahead of `appliedCount` until its commands have been replayed. A snapshot would
    // then include more commands than it claims.
    if (appliedCount < onDiskCountMax) this.#world.fail('consistency', `${name} took a snapshot during its replay`);
    this.counts.snapshots += 1;
    try {
      const pieces = withClock(() => snapshotChecked(instance));
      // `apply` does not pause for an array of strings, so the wrapper must return an array too to test that case.
      if (isArrayOfStrings(pieces)) return [String(appliedCount), ...pieces];
      const delayed = this.#delayedPieces(appliedCount, pieces);
      // If the application's `snapshot` is a generator, its code runs during `next`, which thus needs its clock too.
      const iterator = { next: () => withClock(() => delayed.next()), return: () => delayed.return(undefined) };
      return { [Symbol.asyncIterator]: () => iterator };
    } catch (cause) {
      this.#oracle.failWithException(/* check */ 'snapshot', /* methodName */ 'snapshot', cause);
    }
  }

  /** `JournalApplier` passes an iterator, so the application continues after the piece that is read here. */
  async restore(pieces: AsyncIterableIterator<Uint8Array>): Promise<void> {
    this.counts.restores += 1;
    this.#world.trace.recordEvent(`${this.tracked.name} restores a snapshot`);
    const { value } = await pieces.next();
    this.tracked.appliedCount = Number(Buffer.from(value).toString());
    await this.#randomDelay();
    await this.#oracle.restore(this.tracked, pieces);
    this.#oracle.checkState(this.tracked);
  }

  async *#delayedPieces(count: number, pieces: Iterable<Bytes> | AsyncIterable<Bytes>): AsyncGenerator<Bytes> {
    yield String(count);
    await this.#randomDelay();
    try {
      for await (const piece of pieces) {
        assertBytes(piece, 'a snapshot piece');
        yield piece;
      }
    } catch (cause) {
      this.#oracle.failWithException(/* check */ 'snapshot', /* methodName */ 'snapshot', cause);
    }
  }

  #randomDelay(): Promise<void> {
    // The process's clock ends with a crash, after which the instance must not touch its files.
    return sleep(this.#clock, this.#world.prng.between(0, SNAPSHOT_DELAY_MS_MAX));
  }
}
