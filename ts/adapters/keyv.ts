// eraft/keyv: a storage adapter of Keyv 5. Keyv 6 takes those, too, and leaves namespaces to them if they have all of these methods.
import { EventEmitter } from 'node:events';
import { deleteAll, each, putFor } from './many.js';
import { Connection, type Source } from './source.js';

export type { Source } from './source.js';

export interface KeyvEraftOptions {
  /** Stands before each of its keys in the store. Default 'keyv:'. */
  readonly prefix?: string | undefined;
}

/** `new Keyv({ store: new KeyvEraft(store) })`: one adapter for each Keyv. Keys expire in the store. See docs/adapters.md. */
export class KeyvEraft extends EventEmitter {
  /** Keyv 5 offers `iterator` only for dialects on a list of its own, and looks at this for nothing else. */
  readonly opts = { dialect: 'etcd', url: '' };
  /** Set by Keyv. */
  namespace?: string;
  readonly #connection: Connection<'utf8', 'utf8'>;
  readonly #prefix: string;

  constructor(source: Source, { prefix = 'keyv:' }: KeyvEraftOptions = {}) {
    super();
    this.#connection = new Connection(source, 'utf8', 'utf8');
    this.#prefix = prefix;
  }

  /** The text that Keyv has made of the value. */
  async get<Value = string>(key: string): Promise<Value | undefined> {
    const stored = this.#space() + key;
    return (await (await this.#connection.open()).get(stored)) as Value | undefined;
  }

  async getMany<Value = string>(keys: string[]): Promise<(Value | undefined)[]> {
    return await each(keys, (key) => this.get<Value>(key));
  }

  async has(key: string): Promise<boolean> {
    const stored = this.#space() + key;
    return (await this.#connection.open()).has(stored);
  }

  async hasMany(keys: string[]): Promise<boolean[]> {
    return await each(keys, (key) => this.has(key));
  }

  /** @param ttl - milliseconds */
  async set(key: string, value: string, ttl?: number): Promise<boolean> {
    const stored = this.#space() + key;
    await putFor(await this.#connection.open(), stored, value, ttl);
    return true;
  }

  async setMany(entries: { key: string; value: string; ttl?: number }[]): Promise<void> {
    // Keyv hands these flags to its caller, though its type for adapters has none.
    return (await each(entries, ({ key, value, ttl }) => this.set(key, value, ttl))) as never;
  }

  /** @returns whether it was there */
  async delete(key: string): Promise<boolean> {
    const stored = this.#space() + key;
    return (
      await (await this.#connection.open()).transact([{ delete: stored }], { when: [{ key: stored, exists: true }] })
    ).ok;
  }

  /** @returns whether all were there */
  async deleteMany(keys: string[]): Promise<boolean> {
    return (await each(keys, (key) => this.delete(key))).every(Boolean);
  }

  /** All of its namespace. */
  async clear(): Promise<void> {
    const prefix = this.#space();
    await deleteAll(await this.#connection.open(), { prefix });
  }

  async *iterator<Value = string>(namespace?: string): AsyncGenerator<[string, Awaited<Value>], void> {
    const prefix = this.#space(namespace);
    for await (const { key, value } of (await this.#connection.open()).scan({ prefix }))
      yield [key.slice(prefix.length), value as Awaited<Value>];
  }

  async disconnect(): Promise<void> {
    await this.#connection.close();
  }

  /** Keyv may or may not put its namespace into keys. No namespace begins another one here, also if it has a colon. */
  #space(namespace = this.namespace ?? ''): string {
    return `${this.#prefix}${encodeURIComponent(namespace)}:`;
  }
}

export default KeyvEraft;
