import { u32At } from '../proto/integers.js';
import { readU64 } from '../proto/table.js';
import { RESULT_RECORD_HEADER_BYTES, type StateMachine } from '../storage/index.js';
import type { Writes } from './writes.js';

const INITIAL_BYTES = 256 * 1024;
const KEPT_BYTES_MAX = 8 * 1024 * 1024;

/**
 * Collects the results of executed entries from the state machine, and passes each to the group that is waiting for it.
 */
export class Results {
  readonly #machine: StateMachine;
  readonly #writesOf: (group: number) => Writes | undefined;
  readonly #waiting = new Set<Writes>();
  #slab = new Uint8Array(INITIAL_BYTES);

  constructor(machine: StateMachine, writesOf: (group: number) => Writes | undefined) {
    this.#machine = machine;
    this.#writesOf = writesOf;
  }

  /** Registers a group that has proposals waiting for results. */
  expect(writes: Writes): void {
    this.#waiting.add(writes);
  }

  /**
   * Dispatches all available results.
   *
   * @param availableBytes - The size of the results that are known to be ready. More may have arrived since.
   */
  drain(bytes: number): void {
    if (bytes === 0 && this.#waiting.size === 0) return;
    for (;;) {
      const written = this.#machine.takeResults(this.#slab, 0);
      if (written === 0) break;
      if (written < 0) this.#slab = new Uint8Array(Math.max(-written, 2 * this.#slab.length));
      else this.#route(written);
    }
    if (this.#slab.length > KEPT_BYTES_MAX) this.#slab = new Uint8Array(INITIAL_BYTES);
    for (const writes of this.#waiting) if (!writes.waits) this.#waiting.delete(writes);
  }

  #route(written: number): void {
    const slab = this.#slab;
    let at = 0;
    while (at < written) {
      const index = readU64(slab, at);
      const term = readU64(slab, at + 8);
      const batches = u32At(slab, at + 16);
      const bytes = u32At(slab, at + 20);
      const group = u32At(slab, at + 24);
      const start = at + RESULT_RECORD_HEADER_BYTES;
      this.#writesOf(group)?.onResults(index, term, slab, start, batches);
      at = start + bytes;
    }
  }
}
