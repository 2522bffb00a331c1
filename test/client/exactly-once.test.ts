// Randomized test of exactly-once writes. It injects faults between the client's write pipeline and a model of the log.
//
// Requests and responses are lost. Requests are delayed, even until after their connection has closed, or rejected with
// the outcome "not applied" or "unknown". Sessions expire, and calls time out or are aborted. At the end, all delayed
// requests are delivered, and each write is checked:
//
// - Fulfilled: it was applied exactly once, at the returned revision.
// - `not-applied`: it was never applied.
// - `unknown`: it was applied at most once.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../ts/base/errors.js';
import { seededRandom } from '../../ts/base/random.js';
import type { WriteResult } from '../../ts/client/key-value.js';
import { consecutiveSeeds } from '../support/seeds.js';
import { bench, type Watched, watch } from './fake-link.js';

const SEEDS = consecutiveSeeds(60);

const CERTAIN = [
  'ERAFT_NOT_LEADER',
  'ERAFT_UNAVAILABLE',
  'ERAFT_OVERLOADED',
  'ERAFT_DISK_FULL',
  'ERAFT_BAD_REQUEST',
] as const;
const DOUBTFUL = ['ERAFT_OUTCOME_UNKNOWN', 'ERAFT_TIMEOUT'] as const;

interface Made {
  readonly key: string;
  readonly call: Watched<WriteResult<unknown>>;
}

async function run(seed: number): Promise<void> {
  const random = seededRandom(seed);
  const below = (n: number): number => Math.floor(random() * n);
  const pick = <T>(list: readonly T[]): T => list[below(list.length)] as T;
  const { kv, model, link, clock } = bench({ random });
  const forgetful = random() < 0.3;
  const trouble = random() * 0.5;
  const late: Buffer[] = [];
  const made: Made[] = [];
  link.fate = (frame) => {
    if (random() >= trouble) return 'respond';
    switch (below(6)) {
      case 0:
        return 'drop response';
      case 1:
      case 2:
        late.push(frame);
        return 'drop request';
      case 3:
        late.push(frame);
        return new EraftError(pick(DOUBTFUL), 'injected error: outcome unknown');
      default:
        return new EraftError(pick(CERTAIN), 'injected error: not applied');
    }
  };
  for (let step = 0; step < 150; step++) {
    for (let n = below(4); n > 0; n--) {
      const key = `k${made.length}`;
      const controller = random() < 0.1 ? new AbortController() : undefined;
      const o = { timeoutMs: 1 + below(400), signal: controller?.signal, previous: random() < 0.3 };
      made.push({ key, call: watch(kv.put(key, 'v', o)) });
      if (controller !== undefined) clock.after(below(200), () => controller.abort());
    }
    if (random() < 0.3 && late.length > 0) model.handle(late.splice(below(late.length), 1)[0] ?? Buffer.alloc(0));
    if (random() < 0.05 && link.isUp) link.down(new EraftError('ERAFT_UNAVAILABLE', 'cut'));
    if (random() < 0.3 && !link.isUp) link.up();
    if (forgetful && random() < 0.03) model.sessions.delete(pick([...model.sessions.keys()]) ?? 0);
    await (random() < 0.5 ? clock.endTurn() : clock.pass(below(30)));
  }
  link.fate = () => 'respond';
  if (link.isUp) link.down(new EraftError('ERAFT_UNAVAILABLE', 'cut'));
  link.up();
  const last = watch(kv.put('last', ''));
  await clock.pass(10_000);
  for (const copy of late) model.handle(copy);
  assert.equal(last.state, 'fulfilled', 'writes must succeed after the network has healed');
  check(made, model.applied);
  assert.equal(clock.alarms, 0);
}

function check(made: readonly Made[], applied: readonly { readonly key: string; readonly revision: number }[]): void {
  const times = new Map<string, number[]>();
  for (const { key, revision } of applied) times.set(key, [...(times.get(key) ?? []), revision]);
  for (const { key, call } of made) {
    const revisions = times.get(key) ?? [];
    assert.ok(revisions.length <= 1, `${key} was applied ${revisions.length} times`);
    if (call.state === 'fulfilled') assert.deepEqual([call.value?.revision], revisions, `${key} was acknowledged, so it must be applied at the returned revision`);
    else {
      assert.equal(call.state, 'rejected', `the write to ${key} never settled`);
      assert.ok(EraftError.is(call.error), String(call.error));
      if (call.error.outcome === 'not-applied') assert.deepEqual(revisions, [], `${key}: ${call.error.message}`);
      else assert.equal(call.error.outcome, 'unknown');
    }
  }
}

for (const seed of SEEDS) {
  test(`under random faults, each write is applied at most once and matches its reported outcome, seed ${seed}`, async () => {
    await run(seed);
  });
}
