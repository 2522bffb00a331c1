import { NumberMap } from './number-map.js';

/** Tracks calls whose promises have not settled, so that their owner can wait for them when it closes. */
export class UnsettledPromises {
  readonly #calls = new NumberMap<Promise<unknown>>();
  #nextId = 0;

  get size(): number {
    return this.#calls.size;
  }

  get promises(): Promise<unknown>[] {
    return this.#calls.entries().map(([, call]) => call);
  }

  /** Use the returned promise instead of `call`, or a rejection is reported as unhandled. */
  track<T>(call: Promise<T>): Promise<T> {
    const id = this.#nextId++;
    this.#calls.add(id, call);
    return call.finally(() => this.#calls.remove(id));
  }
}
