// Samples the latency of a fixed-rate load while no fault is active, and decides whether it grows over the run.
import assert from 'node:assert/strict';
import type { Operations } from '../../ts/cli/bench/generator.js';
import { measure } from '../../ts/cli/bench/measure.js';
import type { Client } from '../../ts/client.js';
import type { Prng } from '../../ts/simulation/prng.js';
import { seededBytes } from '../support/seeds.js';
import { detectDrift, POINTS_MIN } from './drift.js';
import type { Report } from './report.js';
import { WARM_UP_MS } from './resources.js';
import { SHARD_PREFIXES } from './workloads.js';

/** The other workloads continue, so the rate is far below what two cores can serve. */
const RATE = 200;
const SECONDS = 10;
/** With a caller for each operation, all of them start on time, however slow the responses are. */
const SCHEDULE = { rate: RATE, seconds: SECONDS, callers: RATE * SECONDS };
const KINDS = ['get', 'put'] as const;
/** The first rounds write all keys, so that this load does not make the data grow after the warm-up. */
const KEYS = SHARD_PREFIXES.flatMap((prefix) => Array.from({ length: 32 }, (_, n) => `${prefix}/latency/${n}`));
const VALUE = seededBytes(128).toString('hex');

const formatMs = (ms: number): string => `${ms.toFixed(1)} ms`;

export class Latency {
  readonly #operations: Operations;
  readonly #report: Report;
  readonly #startedAt = performance.now();
  readonly #p99Ms: Record<(typeof KINDS)[number], number[]> = { get: [], put: [] };

  constructor(client: Client, prng: Prng, report: Report) {
    const kv = client.as('utf8', 'utf8');
    this.#operations = {
      chooseKind: () => prng.pick(KINDS),
      send: (kind) => (kind === 'get' ? kv.get(prng.pick(KEYS)) : kv.put(prng.pick(KEYS), VALUE)),
    };
    this.#report = report;
  }

  /** Measures each operation from the time at which it was due. Rejects if an operation fails. */
  async sample(): Promise<void> {
    const { kinds, errors, operations } = await measure(SCHEDULE, this.#operations);
    this.#report.count('operations timed', operations);
    assert.deepEqual({ errors }, { errors: {} });
    for (const kind of KINDS) {
      const { p50, p99 } = kinds[kind]?.latency?.percentilesUs ?? {};
      assert.ok(p50 !== undefined && p99 !== undefined, `no ${kind} has completed`);
      this.#report.log(`  latency of ${kind}: p50 ${formatMs(p50 / 1_000)}, p99 ${formatMs(p99 / 1_000)}`);
      if (performance.now() - this.#startedAt > WARM_UP_MS) this.#p99Ms[kind].push(p99 / 1_000);
    }
  }

  /** Reports each kind of operation whose p99 latency has grown since the warm-up as a failure. */
  checkGrowth(): void {
    for (const [kind, values] of Object.entries(this.#p99Ms)) {
      const name = `p99 latency of ${kind}`;
      if (values.length < POINTS_MIN) {
        this.#report.log(`  ${name}: not checked, the run is too short`);
        continue;
      }
      const { hasDrifted, median, growth } = detectDrift('latency', values);
      this.#report.judgeGrowth(name, hasDrifted, `median ${formatMs(median)}, growth ${formatMs(growth)}`);
    }
  }
}
