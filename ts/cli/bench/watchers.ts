// Measures the delay from sending a write to receiving its watch event, and checks that each event arrives once.
import { setTimeout as sleep } from 'node:timers/promises';
import { EraftError } from '../../base/errors.js';
import type { Change, KeyValue } from '../../client/key-value.js';
import { DELIVERY_KIND, WRITE_ID_BYTES } from './plan.js';
import { errorCodeOf, type Recorder } from './tally.js';

const DRAIN_CHECK_INTERVAL_MS = 2;

interface WatchedRange {
  readonly gte: Uint8Array;
  readonly lte: Uint8Array;
}

/** The writes whose events one watcher has not received yet, by their id. */
type Undelivered = Map<number, { readonly sentMs: number; isAcknowledged: boolean }>;

const viewOf = (value: Uint8Array): DataView => new DataView(value.buffer, value.byteOffset, value.length);

export class Watchers {
  readonly #clients: readonly KeyValue[];
  readonly #ranges: readonly WatchedRange[];
  readonly #recorder: Recorder;
  readonly #watchers = new Set<Undelivered>();
  #stopped = new AbortController();
  #nextId = 0;
  /** Writes with a lower id belong to an earlier step of a sweep. */
  #firstId = 0;

  /** @param clients - One for each watcher, which watches all of `ranges`. */
  constructor(clients: readonly KeyValue[], ranges: readonly WatchedRange[], recorder: Recorder) {
    this.#clients = clients;
    this.#ranges = ranges;
    this.#recorder = recorder;
  }

  /** Resolves once all watches have started. */
  async start(): Promise<void> {
    this.#stopped = new AbortController();
    this.#firstId = this.#nextId;
    const starts = this.#clients.flatMap((client) => {
      const undelivered: Undelivered = new Map();
      this.#watchers.add(undelivered);
      return this.#ranges.map((range) => new Promise<void>((done) => this.#watch(client, range, undelivered, done)));
    });
    await Promise.all(starts);
  }

  /** Overwrites the start of `value` with the write's id, by which the watchers recognize its event. */
  async put(client: KeyValue, key: Uint8Array, value: Uint8Array): Promise<void> {
    const id = this.#nextId++;
    const write = { sentMs: performance.now(), isAcknowledged: false };
    viewOf(value).setFloat64(0, id);
    for (const undelivered of this.#watchers) undelivered.set(id, write);
    try {
      await client.put(key, value);
      write.isAcknowledged = true;
    } catch (error) {
      // A write with an unknown outcome may still cause an event, which is then not a duplicate.
      if (EraftError.is(error) && error.outcome === 'not-applied')
        for (const undelivered of this.#watchers) undelivered.delete(id);
      throw error;
    }
  }

  /** Waits for the events of all acknowledged writes. Those that do not arrive in time count as lost. */
  async stop(timeoutMs: number): Promise<void> {
    const deadlineMs = performance.now() + timeoutMs;
    const awaited = () => [...this.#watchers].flatMap((each) => [...each.values()].filter((w) => w.isAcknowledged));
    while (performance.now() < deadlineMs && awaited().length > 0) await sleep(DRAIN_CHECK_INTERVAL_MS);
    for (const _ of awaited()) this.#recorder.recordFailure(DELIVERY_KIND, 'WATCH_EVENT_LOST');
    this.#watchers.clear();
    this.#stopped.abort();
  }

  async #watch(client: KeyValue, range: WatchedRange, undelivered: Undelivered, onStart: () => void): Promise<void> {
    try {
      for await (const { changes } of client.watch({ ...range, signal: this.#stopped.signal }).batches()) {
        onStart(); // The first batch shows that the watch is established.
        // A longer key belongs to another range, whose prefix lies inside this one.
        for (const change of changes)
          if ('key' in change && change.key.length === range.gte.length) this.#onChange(change, undelivered);
      }
    } catch (error) {
      if (this.#watchers.delete(undelivered)) this.#recorder.recordFailure(DELIVERY_KIND, errorCodeOf(error));
    }
    this.#watchers.delete(undelivered); // A watch also ends when its client is closed.
    onStart(); // `start` must not wait for a watch that ended before its first batch.
  }

  #onChange(change: Change<Uint8Array, Uint8Array>, undelivered: Undelivered): void {
    if (change.type !== 'put' || change.value.length < WRITE_ID_BYTES) return;
    const id = viewOf(change.value).getFloat64(0);
    const write = undelivered.get(id);
    if (write !== undefined) this.#recorder.recordDelay(DELIVERY_KIND, performance.now() - write.sentMs);
    else if (Number.isInteger(id) && id >= this.#firstId && id < this.#nextId)
      this.#recorder.recordFailure(DELIVERY_KIND, 'WATCH_EVENT_DUPLICATED');
    undelivered.delete(id);
  }
}
