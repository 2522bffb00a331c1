import type { LogStore } from '../../ts/storage/index.js';
import { batchesOf, headsOf } from './disk-image.js';
import type { Holdings } from './holdings.js';
import type { StorageWatch } from './storage-watch.js';

/** The offset of the group id in a record's header. */
const GROUP_AT = 12;

/** Wraps the WAL to report each submission to the replica tracker, and to wake the simulated disk. */
export class WatchedLog implements LogStore {
  readonly #inner: LogStore;
  readonly #holdings: Holdings;
  readonly #watch: StorageWatch;

  constructor(inner: LogStore, holdings: Holdings, watch: StorageWatch) {
    this.#inner = inner;
    this.#holdings = holdings;
    this.#watch = watch;
  }

  verifyBatch(bytes: Uint8Array, start: number, end: number): number {
    return this.#inner.verifyBatch(bytes, start, end);
  }

  sealRecord(...args: Parameters<LogStore['sealRecord']>): number {
    return this.#inner.sealRecord(...args);
  }

  inspectRecords(slab: Uint8Array, start: number, end: number, out: Float64Array): number {
    return this.#inner.inspectRecords(slab, start, end, out);
  }

  submit(slab: Uint8Array, start: number, end: number, states: Float64Array, count: number): number {
    const ticket = this.#inner.submit(slab, start, end, states, count);
    const [of = 0, term = 0, vote = 0, commit = 0] = states;
    const group = count > 0 ? of : new DataView(slab.buffer, slab.byteOffset).getUint32(start + GROUP_AT, true);
    this.#watch.records(slab, start, end);
    const hard = count === 0 ? null : { term, vote, commit };
    this.#holdings.onSubmit(group, {
      ticket,
      hard,
      heads: headsOf(slab, start, end),
      batches: batchesOf(slab, start, end),
    });
    return ticket;
  }

  startWrite(): void {
    this.#inner.startWrite();
    this.#watch.busy();
  }

  saveConf(group: number, index: number, conf: Uint8Array): number {
    const ticket = this.#inner.saveConf(group, index, conf);
    this.#holdings.noted(group, conf);
    this.#watch.busy();
    return ticket;
  }

  readTail(...args: Parameters<LogStore['readTail']>): number {
    return this.#inner.readTail(...args);
  }

  fetch(group: number, from: number, to: number, maxBytes: number, tag: number): void {
    this.#inner.fetch(group, from, to, maxBytes, tag);
    this.#watch.busy();
  }

  compact(group: number, index: number): void {
    this.#inner.compact(group, index);
    this.#watch.busy();
  }

  compactedIndex(group: number): number {
    return this.#inner.compactedIndex(group);
  }
}
