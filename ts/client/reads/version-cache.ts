import { toLatin1 } from '../../base/bytes.js';

const KEYS_MAX = 4_096;
const KEY_BYTES_MAX = 256;

/**
 * Caches the key versions that recent cross-shard getMany calls returned. A version is a number that changes whenever
 * the key is written. Such a call reads its keys twice and compares the versions (see cross-shard-reads.ts); cached
 * versions replace the first of these reads. An outdated version only causes another read.
 */
export class VersionCache {
  readonly #versions = new Map<string, number>();

  /** Returns the version of each key, or undefined if any key is not cached. */
  getAll(keys: readonly Uint8Array[]): number[] | undefined {
    const versions: number[] = [];
    for (const key of keys) {
      const version = this.#versions.get(toLatin1(key));
      if (version === undefined) return undefined;
      versions.push(version);
    }
    return versions;
  }

  setAll(keys: readonly Uint8Array[], versions: readonly number[]): void {
    if (keys.length > KEYS_MAX || keys.some(({ length }) => length > KEY_BYTES_MAX)) return;
    if (this.#versions.size + keys.length > KEYS_MAX) this.#versions.clear();
    for (const [i, key] of keys.entries()) this.#versions.set(toLatin1(key), versions[i] ?? 0);
  }
}
