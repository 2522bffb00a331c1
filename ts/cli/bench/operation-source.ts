// Chooses and sends the operations of a workload. The load generator decides when.
import { seededRandom } from '../../base/random.js';
import type { KeyValue, ReadOptions } from '../../client/key-value.js';
import { KeyBuffer, keyIndexGenerator, keyNumbering, valueGenerator } from './keys.js';
import { type BenchPlan, isYcsb, type OperationMix, YCSB_WORKLOADS } from './plan.js';
import type { OperationKind } from './recorder.js';

/** As in YCSB workload E, the length of a scan is uniform between 1 and this number of keys. */
const SCAN_LENGTH_MAX = 100;

function operationMix({ workload, readPercent }: BenchPlan): OperationMix {
  if (isYcsb(workload)) return YCSB_WORKLOADS[workload];
  return { read: 'get', write: 'put', readPercent: { put: 0, get: 100, mixed: readPercent }[workload] };
}

/** Returns whether an operation read a key that does not exist, given the result of `OperationSource.send`. */
export function isMiss(kind: OperationKind, result: unknown): boolean {
  return result === undefined && kind !== 'put' && kind !== 'insert';
}

export class OperationSource {
  readonly #mix: OperationMix;
  readonly #random: () => number;
  readonly #nextIndex: () => number;
  readonly #keyNumber: (index: number) => number;
  readonly #keyBuffer: KeyBuffer;
  readonly #nextValue: () => Uint8Array;
  readonly #readOptions: ReadOptions;
  #nextInsertIndex: number;
  /** All inserts below this index have completed. Reads stay below it, so that they do not overtake an insert. */
  #readableCount: number;
  /** The indexes of the inserts that completed before an earlier one. */
  readonly #completedEarly = new Set<number>();

  constructor(plan: BenchPlan) {
    this.#mix = operationMix(plan);
    this.#random = seededRandom(plan.seed);
    this.#nextInsertIndex = plan.keys;
    this.#readableCount = plan.keys;
    this.#nextIndex = keyIndexGenerator(plan.distribution, plan.keys, this.#random, () => this.#readableCount);
    this.#keyNumber = keyNumbering(plan.workload);
    this.#keyBuffer = new KeyBuffer(plan.keyBytes, plan.spread);
    this.#nextValue = valueGenerator(plan, this.#random);
    this.#readOptions = { consistency: plan.consistency };
  }

  chooseKind(): OperationKind {
    const { read, write, readPercent } = this.#mix;
    return readPercent > 0 && this.#random() * 100 < readPercent ? read : write;
  }

  send(client: KeyValue, kind: OperationKind): Promise<unknown> {
    switch (kind) {
      case 'put':
        return this.#put(client, this.#nextIndex());
      case 'get':
        return this.#get(client, this.#nextIndex());
      case 'insert':
        return this.#insert(client, this.#nextInsertIndex++);
      case 'scan':
        return this.#scan(client, this.#nextIndex());
      case 'read-modify-write':
        return this.#readModifyWrite(client, this.#nextIndex());
    }
  }

  /** The returned buffer is valid until the next call. */
  #key(index: number): Uint8Array {
    return this.#keyBuffer.encode(this.#keyNumber(index));
  }

  #put(client: KeyValue, index: number): Promise<unknown> {
    return client.put(this.#key(index), this.#nextValue());
  }

  #get(client: KeyValue, index: number): Promise<unknown> {
    return client.get(this.#key(index), this.#readOptions);
  }

  /** A failed insert counts as completed, as in YCSB. Otherwise no later key would ever be read. */
  async #insert(client: KeyValue, index: number): Promise<void> {
    try {
      await this.#put(client, index);
    } finally {
      this.#completedEarly.add(index);
      while (this.#completedEarly.delete(this.#readableCount)) this.#readableCount += 1;
    }
  }

  /** Resolves with the key at which the scan starts, if that key exists. */
  async #scan(client: KeyValue, index: number): Promise<unknown> {
    const limit = 1 + Math.floor(this.#random() * SCAN_LENGTH_MAX);
    // The key is copied because a scan may send several requests.
    const gte = this.#key(index).slice();
    let firstKey: Uint8Array | undefined;
    for await (const page of client.scan({ ...this.#readOptions, gte, limit }).pages()) firstKey ??= page[0]?.key;
    return firstKey !== undefined && Buffer.compare(firstKey, gte) === 0 ? firstKey : undefined;
  }

  /** As in YCSB, the write is unconditional, so the two requests are not atomic. */
  async #readModifyWrite(client: KeyValue, index: number): Promise<unknown> {
    const value = await this.#get(client, index);
    await this.#put(client, index);
    return value;
  }
}
