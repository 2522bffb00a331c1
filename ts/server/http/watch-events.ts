// Encodes a batch of changes as a server-sent event. A large value is encoded once for all its watchers.
import { NO_BYTES, toJsonBytes, toLatin1 } from '../../base/bytes.js';
import { KiB } from '../../base/limits.js';
import type { Change } from '../../client/key-value.js';
import { changeToJson } from '../../client/watch/change-json.js';

const LARGE_VALUE_BYTES = 16 * KiB;
const VALUES_MAX = 64;

export class WatchEventEncoder {
  /** The latest large values by revision and key, until they are garbage collected. */
  readonly #encoded = new Map<string, WeakRef<{ readonly value: Uint8Array; readonly json: Buffer }>>();

  /** Returns the event in parts, which the caller must not change. `fields` are its lines before the data. */
  encode(fields: string, changes: readonly Change<Uint8Array, Uint8Array>[]): (string | Buffer)[] {
    const parts: (string | Buffer)[] = [];
    let text = `${fields}data: [`;
    for (const [i, change] of changes.entries()) {
      if (i > 0) text += ',';
      if (change.type === 'put' && !change.collection && change.value.length >= LARGE_VALUE_BYTES) {
        // The shared JSON of the value becomes the last field, in place of the closing brace after the others.
        const others = JSON.stringify({ ...changeToJson({ ...change, value: NO_BYTES }), value: undefined });
        parts.push(`${text}${others.slice(0, -1)},"value":`, this.#encodeValue(change));
        text = '}';
      } else text += JSON.stringify(changeToJson(change));
    }
    return [...parts, `${text}]\n\n`];
  }

  #encodeValue({ key, value, revision }: { key: Uint8Array; value: Uint8Array; revision: number }): Buffer {
    const id = `${revision} ${toLatin1(key)}`;
    const known = this.#encoded.get(id)?.deref();
    // The values are compared, because a transaction can write a key twice at one revision.
    if (known !== undefined && Buffer.compare(known.value, value) === 0) return known.json;
    const json = Buffer.from(JSON.stringify(toJsonBytes(value)));
    if (this.#encoded.size >= VALUES_MAX) this.#encoded.clear();
    this.#encoded.set(id, new WeakRef({ value, json }));
    return json;
  }
}
