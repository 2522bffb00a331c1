// A workload of appends and reads on one key. Each append adds a unique token, so a value shows which appends it
// includes and in which order. Linearizability can therefore be checked directly, without a search.
import assert from 'node:assert/strict';
import { appendFrame, readFrame } from '../support/simulated/frames.js';
import { Asker, type Simulation } from '../support/simulated/simulation.js';

export interface Operation {
  readonly request: number;
  readonly mark: string | null; // Null for a read.
  readonly called: number;
  returned: number;
  value: string | null;
  outcome: 'ok' | 'no' | 'unknown';
}

/** A client that sends one append or read at a time, each to a random running node. */
export class MarkClient {
  readonly operations: Operation[] = [];
  readonly asker: Asker;
  readonly #sim: Simulation;
  readonly #name: string;
  #busy: Operation | null = null;

  constructor(sim: Simulation, name: string) {
    this.#sim = sim;
    this.#name = name;
    this.asker = new Asker(sim);
  }

  /**
   * Records the outcome of the operation in flight if it has a response or has timed out, and then starts the next one.
   */
  step(): void {
    const now = this.#sim.time.now();
    const busy = this.#busy;
    if (busy !== null) {
      const answer = this.asker.answers.get(busy.request);
      if (answer === undefined && now - busy.called < 3_000) return;
      this.#busy = null;
      if (answer?.kind === 'written' || answer?.kind === 'values') {
        busy.outcome = 'ok';
        busy.returned = now;
        if (answer.kind === 'values') busy.value = answer.values[0] ?? '';
      } else if (answer?.kind === 'error' && answer.error.outcome === 'not-applied') busy.outcome = 'no';
    }
    const running = this.#sim.ids.filter((id) => this.#sim.process(id).node !== null);
    const to = running[Math.floor(this.#sim.random() * running.length)];
    if (to === undefined) return;
    const mark = this.#sim.random() < 0.5 ? `${this.#name}${this.operations.length};` : null;
    const frame =
      mark === null ? readFrame(['log'], { deadlineMs: 1_000 }) : appendFrame('log', mark, { deadlineMs: 1_000 });
    const request = this.asker.send(to, frame);
    this.#busy = { request, mark, called: now, returned: Number.POSITIVE_INFINITY, value: null, outcome: 'unknown' };
    this.operations.push(this.#busy);
  }
}

/**
 * Asserts that a history is linearizable. An acknowledged append appears exactly once and a rejected append never.
 * Appends respect real-time order, and each read returns an up-to-date prefix of the final value.
 */
export function checkMarks(operations: readonly Operation[], final: string): void {
  const order = new Map(final.split(';').slice(0, -1).map((mark, i) => [`${mark};`, i])); // biome-ignore format: one line
  assert.equal(order.size, final.split(';').length - 1, 'a token appears twice');
  for (const { mark, outcome } of operations) {
    if (mark === null) continue;
    if (outcome === 'ok') assert.ok(order.has(mark), `${mark} was acknowledged but is missing`);
    if (outcome === 'no') assert.ok(!order.has(mark), `${mark} was rejected but is present`);
  }
  const held = new Map(operations.map((o) => [o, (o.value?.split(';').length ?? 1) - 1]));
  const reads = operations.filter((o) => o.value !== null);
  for (const read of reads) {
    assert.ok(final.startsWith(read.value ?? ''), 'a read returned a value that is not a prefix of the final value');
    const marks = held.get(read) ?? 0;
    for (const o of operations) {
      const place = o.mark === null ? -1 : (order.get(o.mark) ?? -1);
      if (place < 0) continue;
      const sees = place < marks;
      if (o.outcome === 'ok' && o.returned < read.called)
        assert.ok(sees, `a read invoked at ${read.called} misses ${o.mark}`);
      if (o.called > read.returned) assert.ok(!sees, `a read returned at ${read.returned} sees the later ${o.mark}`);
    }
    for (const other of reads) {
      if (other.returned < read.called) assert.ok((held.get(other) ?? 0) <= marks, 'a later read returned fewer tokens than an earlier read');
    }
  }
  const done = operations.filter((o) => o.mark !== null && o.outcome === 'ok');
  for (const a of done) {
    for (const b of done) {
      if (a.returned < b.called) assert.ok((order.get(a.mark ?? '') ?? 0) < (order.get(b.mark ?? '') ?? 0), 'order');
    }
  }
}
