import type { Siblings } from './siblings.js';

const ENTRY_OVERHEAD_BYTES = 256;

/** The entries that one user has added. */
interface Share {
  readonly user: string | undefined;
  /** Ordered from least to most recently used. */
  readonly names: Set<string>;
  bytes: number;
}

/**
 * A size-limited map from names to bytes. It evicts the least recently used entry of the user who takes the most space,
 * so that one user cannot evict the entries of others.
 */
export class LruCache {
  readonly #entries = new Map<string, { readonly value: Buffer; readonly share: Share }>();
  readonly #shares = new Map<string | undefined, Share>();
  readonly #bytesMax: number;
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** Returns an entry of any user. */
  get(name: string): Buffer | undefined {
    const entry = this.#entries.get(name);
    // Reinsert the name, which makes it the most recently used one.
    if (entry?.share.names.delete(name)) entry.share.names.add(name);
    return entry?.value;
  }

  /** Stores a copy of `bytes` and charges it to `user`, unless `name` is already present. */
  add(name: string, bytes: Uint8Array, user: string | undefined): void {
    if (this.get(name) !== undefined) return;
    const share = this.#shares.get(user) ?? { user, names: new Set(), bytes: 0 };
    this.#shares.set(user, share);
    share.names.add(name);
    // Unlike `Buffer.from(bytes)`, this copy does not keep one of Node's shared pool buffers alive.
    this.#entries.set(name, { value: Buffer.from(new Uint8Array(bytes).buffer), share });
    this.#charge(share, ENTRY_OVERHEAD_BYTES + bytes.length);
    while (this.#bytes > this.#bytesMax) this.#evictOne();
  }

  clear(): void {
    this.#entries.clear();
    this.#shares.clear();
    this.#bytes = 0;
  }

  #evictOne(): void {
    const share = [...this.#shares.values()].reduce((a, b) => (b.bytes > a.bytes ? b : a));
    const [oldest = ''] = share.names;
    this.#charge(share, -ENTRY_OVERHEAD_BYTES - (this.#entries.get(oldest)?.value.length ?? 0));
    this.#entries.delete(oldest);
    share.names.delete(oldest);
    if (share.names.size === 0) this.#shares.delete(share.user);
  }

  #charge(share: Share, bytes: number): void {
    share.bytes += bytes;
    this.#bytes += bytes;
  }
}

/** An `LruCache` of which every listener thread of a node has a copy. The copies may evict different entries. */
export class MirroredCache {
  readonly #cache: LruCache;
  readonly #addToSiblings: LruCache['add'];
  readonly #clearSiblings: () => void;

  constructor(name: string, bytesMax: number, siblings: Siblings) {
    const cache = new LruCache(bytesMax);
    this.#cache = cache;
    this.#addToSiblings = siblings.update(`add ${name}`, cache.add.bind(cache));
    this.#clearSiblings = siblings.update(`clear ${name}`, cache.clear.bind(cache));
  }

  get(name: string): Buffer | undefined {
    return this.#cache.get(name);
  }

  add(name: string, bytes: Uint8Array, user: string | undefined): void {
    this.#cache.add(name, bytes, user);
    // Unlike `bytes`, the stored copy is not a view of a larger buffer, all of which would be sent.
    this.#addToSiblings(name, this.#cache.get(name) ?? bytes, user);
  }

  clear(): void {
    this.#cache.clear();
    this.#clearSiblings();
  }
}
