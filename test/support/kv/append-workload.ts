// A workload of appends and reads on one key. Each append adds a unique token, so a value shows which appends it
// includes and in which order. Linearizability can therefore be checked directly, without a search.
import assert from 'node:assert/strict';
import { appendFrame, readFrame } from '../simulated/frames.js';
import { FrameClient, type Simulation } from '../simulated/simulation.js';

export interface Operation {
  readonly requestId: number;
  readonly token: string | null; // Null for a read.
  readonly invokedAt: number;
  /** Infinity unless the operation has succeeded. */
  returnedAt: number;
  /** The value that a successful read returned. Null otherwise. */
  value: string | null;
  /** `not-applied` means that it was rejected without effect. `unknown` means that it may or may not take effect. */
  outcome: 'ok' | 'not-applied' | 'unknown';
}

/** A client that sends one append or read at a time, each to a random running node. */
export class AppendClient {
  readonly operations: Operation[] = [];
  /** Sends the request frames and collects their responses. */
  readonly client: FrameClient;
  readonly #sim: Simulation;
  /** The prefix of this client's tokens. It must differ between clients. */
  readonly #name: string;
  #inFlight: Operation | null = null;

  constructor(sim: Simulation, name: string) {
    this.#sim = sim;
    this.#name = name;
    this.client = new FrameClient(sim);
  }

  /**
   * Records the outcome of the operation in flight if it has a response or has timed out, and then starts the next one.
   */
  step(): void {
    const now = this.#sim.time.now();
    const inFlight = this.#inFlight;
    if (inFlight !== null) {
      const response = this.client.responses.get(inFlight.requestId);
      if (response === undefined && now - inFlight.invokedAt < 3_000) return;
      this.#inFlight = null;
      if (response?.kind === 'written' || response?.kind === 'values') {
        inFlight.outcome = 'ok';
        inFlight.returnedAt = now;
        if (response.kind === 'values') inFlight.value = response.values[0] ?? '';
      } else if (response?.kind === 'error' && response.error.outcome === 'not-applied')
        inFlight.outcome = 'not-applied';
    }
    // `kvNode` is null while a node is down.
    const running = this.#sim.ids.filter((id) => this.#sim.node(id).kvNode !== null);
    const nodeId = running[Math.floor(this.#sim.random() * running.length)];
    if (nodeId === undefined) return;
    const token = this.#sim.random() < 0.5 ? `${this.#name}${this.operations.length};` : null;
    const frame =
      token === null ? readFrame(['log'], { deadlineMs: 1_000 }) : appendFrame('log', token, { deadlineMs: 1_000 });
    const requestId = this.client.send(nodeId, frame);
    this.#inFlight = {
      requestId,
      token,
      invokedAt: now,
      returnedAt: Number.POSITIVE_INFINITY,
      value: null,
      outcome: 'unknown',
    };
    this.operations.push(this.#inFlight);
  }
}

/**
 * Asserts that a history is linearizable. An acknowledged append appears exactly once and a rejected append never.
 * Appends respect real-time order, and each read returns an up-to-date prefix of the final value.
 */
export function checkAppendHistory(operations: readonly Operation[], finalValue: string): void {
  const positionByToken = new Map(finalValue.split(';').slice(0, -1).map((token, i) => [`${token};`, i])); // biome-ignore format: one line
  assert.equal(positionByToken.size, finalValue.split(';').length - 1, 'a token appears twice');
  for (const { token, outcome } of operations) {
    if (token === null) continue;
    if (outcome === 'ok') assert.ok(positionByToken.has(token), `${token} was acknowledged but is missing`);
    if (outcome === 'not-applied') assert.ok(!positionByToken.has(token), `${token} was rejected but is present`);
  }
  // The number of tokens that each read returned, or 0 for other operations. Every token ends with a semicolon.
  const tokenCounts = new Map(
    operations.map((operation) => [operation, (operation.value?.split(';').length ?? 1) - 1]),
  );
  const reads = operations.filter((operation) => operation.value !== null);
  for (const read of reads) {
    assert.ok(
      finalValue.startsWith(read.value ?? ''),
      'a read returned a value that is not a prefix of the final value',
    );
    const tokenCount = tokenCounts.get(read) ?? 0;
    for (const operation of operations) {
      const position = operation.token === null ? -1 : (positionByToken.get(operation.token) ?? -1);
      if (position < 0) continue;
      const isVisible = position < tokenCount;
      if (operation.outcome === 'ok' && operation.returnedAt < read.invokedAt)
        assert.ok(isVisible, `a read invoked at ${read.invokedAt} misses ${operation.token}`);
      if (operation.invokedAt > read.returnedAt)
        assert.ok(!isVisible, `a read returned at ${read.returnedAt} sees the later ${operation.token}`);
    }
    for (const otherRead of reads) {
      if (otherRead.returnedAt < read.invokedAt)
        assert.ok(
          (tokenCounts.get(otherRead) ?? 0) <= tokenCount,
          'a later read returned fewer tokens than an earlier read',
        );
    }
  }
  const acknowledged = operations.filter((operation) => operation.token !== null && operation.outcome === 'ok');
  for (const a of acknowledged) {
    for (const b of acknowledged) {
      if (a.returnedAt < b.invokedAt)
        assert.ok(
          (positionByToken.get(a.token ?? '') ?? 0) < (positionByToken.get(b.token ?? '') ?? 0),
          'appends are out of real-time order',
        );
    }
  }
}
