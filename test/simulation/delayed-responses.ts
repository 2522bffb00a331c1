import type { Output } from '../../ts/storage/index.js';
import { responsesIn } from './response-callbacks.js';
import type { StorageObserver } from './storage-observer.js';

/**
 * Holds back the responses to *bulk operations*: scrubs, reads and installations of snapshots, and the deletion of the
 * store. A simulated store is tiny, so these would otherwise end before anything else can happen.
 */
export class DelayedResponses {
  readonly #observer: StorageObserver;
  readonly #delayByTag = new Map<number, number>();
  readonly #due: Uint8Array[] = [];

  constructor(observer: StorageObserver) {
    this.#observer = observer;
  }

  onBulkOperation(tag: number): void {
    const ms = this.#observer.bulkDelayMs();
    if (ms > 0) this.#delayByTag.set(tag, ms);
  }

  /** The size of the responses whose delay has ended. */
  get dueBytes(): number {
    return this.#due.reduce((sum, { length }) => sum + length, 0);
  }

  /** Like `Storage.takeResponses`, but applies the delays. `takeFromEngine` fills `out` with new responses. */
  take(out: Uint8Array, takeFromEngine: () => Output): Output {
    const [due] = this.#due;
    if (due !== undefined) {
      if (due.length > out.length) return { kind: 'tooSmall', bytesNeeded: due.length };
      out.set(due);
      this.#due.shift();
      return { kind: 'written', bytes: due.length };
    }
    for (;;) {
      const output = takeFromEngine();
      if (output.kind === 'tooSmall' || output.bytes === 0 || this.#delayByTag.size === 0) return output;
      const bytes = this.#removeDelayed(out.subarray(0, output.bytes));
      if (bytes > 0) return { kind: 'written', bytes };
    }
  }

  /** Holds back the responses that have a delay. Moves the others to the buffer's start, and returns their size. */
  #removeDelayed(buffer: Uint8Array): number {
    let end = 0;
    for (const { tag, bytes } of responsesIn(buffer.slice())) {
      const ms = this.#delayByTag.get(tag);
      this.#delayByTag.delete(tag);
      if (ms !== undefined) this.#observer.completeAfter(ms, () => this.#due.push(bytes));
      else {
        buffer.set(bytes, end);
        end += bytes.length;
      }
    }
    return end;
  }
}
