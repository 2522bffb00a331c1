// ts/adapters: a store behind the interfaces of other libraries: level.ts, keyv.ts, unstorage.ts. Each is an entry point of the package.
//
// In:   any KeyValue. Not: anything that a user could not write; the addon is never loaded from here.
// May import: ts/client, ts/base.
import type { E, Encoding, KeyValue } from '../client/key-value.js';

type AnyStore = KeyValue<unknown, unknown>;

/** A `Store` or `Client`, which stays yours to close. Or a function that opens one: the adapter calls it when needed, and closes what it got. */
export type Source = AnyStore | (() => Promise<AnyStore>);

/** The store of an adapter, in the encodings that it works with. */
export class Connection<A extends E, B extends E> {
  readonly #source: Source;
  readonly #encodings: readonly [A, B];
  #opened: Promise<KeyValue<Encoding[A], Encoding[B]>> | undefined;

  /** @throws TypeError */
  constructor(source: Source, key: A, value: B) {
    if (typeof source !== 'function' && typeof source?.as !== 'function')
      throw new TypeError('an adapter needs a Store, a Client, or a function that opens one. Is an await missing?');
    this.#source = source;
    this.#encodings = [key, value];
  }

  /** After a failure, and after `close`, the next call opens it again. */
  open(): Promise<KeyValue<Encoding[A], Encoding[B]>> {
    if (this.#opened !== undefined) return this.#opened;
    const source = this.#source;
    const opened = Promise.resolve(typeof source === 'function' ? source() : source).then((store) =>
      store.as(...this.#encodings),
    );
    opened.catch(() => {
      if (this.#opened === opened) this.#opened = undefined;
    });
    this.#opened = opened;
    return opened;
  }

  async close(): Promise<void> {
    const opened = this.#opened;
    this.#opened = undefined;
    if (typeof this.#source === 'function')
      await opened?.then(
        (kv) => kv.close(),
        () => undefined,
      );
  }
}
