import { type Bytes, demandBytes } from '../base/bytes.js';
import { type StateMachine, snapshotChecked } from '../engine/state-machine.js';
import type { Referee, Subject } from './referee.js';
import type { World } from './world.js';

/**
 * The longest delay that is added to writing or restoring a snapshot, so that commands and faults interleave with it.
 */
const SLOW_MS = 40;

/**
 * Wraps the application's state machine so that the oracle checks every call. `apply` returns the commands' ids instead
 * of their results.
 */
export class Observed implements StateMachine {
  readonly subject: Subject;
  readonly concurrentSnapshot: boolean;
  readonly #world: World;
  readonly #referee: Referee;

  constructor(world: World, referee: Referee, name: string) {
    this.subject = referee.subject(name);
    this.concurrentSnapshot = this.subject.machine.concurrentSnapshot === true;
    this.#world = world;
    this.#referee = referee;
  }

  apply(commands: readonly Uint8Array[]): number[] {
    return this.#referee.apply(this.subject, commands);
  }

  /** Returns the number of commands that the queried state includes. */
  query(question: unknown): number {
    this.#referee.ask(this.subject, question);
    return this.subject.count;
  }

  snapshot(): AsyncIterable<Bytes> {
    this.#world.counts.snapshots += 1;
    try {
      return this.#slowly(this.subject.count, snapshotChecked(this.subject.machine));
    } catch (cause) {
      this.#referee.threw('snapshot', 'snapshot', cause);
    }
  }

  async restore(pieces: AsyncIterable<Uint8Array>): Promise<void> {
    const { counts, trace } = this.#world;
    counts.restores += 1;
    trace.note(`${this.subject.name} restores a snapshot`);
    const { value } = await pieces[Symbol.asyncIterator]().next();
    this.subject.count = Number(Buffer.from(value).toString());
    await this.#dawdle();
    await this.#referee.restore(this.subject, pieces);
    this.#referee.examine(this.subject);
  }

  async *#slowly(count: number, pieces: Iterable<Bytes> | AsyncIterable<Bytes>): AsyncGenerator<Bytes> {
    yield String(count);
    await this.#dawdle();
    try {
      for await (const piece of pieces) {
        demandBytes(piece, 'a snapshot piece');
        yield piece;
      }
    } catch (cause) {
      this.#referee.threw('snapshot', 'snapshot', cause);
    }
  }

  #dawdle(): Promise<void> {
    return this.#world.sleep(this.#world.chance.between(0, SLOW_MS));
  }
}
