import { NumberMap } from './number-map.js';

/** Tracks calls whose promises have not settled, so that `close` can wait for them. */
export class UnderWay {
  readonly #calls = new NumberMap<Promise<unknown>>();
  #made = 0;

  get size(): number {
    return this.#calls.size;
  }

  get all(): Promise<unknown>[] {
    return this.#calls.entries().map(([, call]) => call);
  }

  track<T>(call: Promise<T>): Promise<T> {
    const number = this.#made++;
    this.#calls.add(number, call);
    return call.finally(() => this.#calls.remove(number));
  }
}
