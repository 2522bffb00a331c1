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
import { EraftError } from '../../../ts/base/errors.js';
import { seededRandom } from '../../../ts/base/random.js';
import type { WriteResult } from '../../../ts/client/key-value.js';
import { consecutiveSeeds } from '../../support/seeds.js';
import { createFixture, type Tracked, track } from './fake-transport.js';

const SEEDS = consecutiveSeeds(60);

const NOT_APPLIED_CODES = [
  'ERAFT_NOT_LEADER',
  'ERAFT_UNAVAILABLE',
  'ERAFT_OVERLOADED',
  'ERAFT_DISK_FULL',
  'ERAFT_BAD_REQUEST',
] as const;
const UNKNOWN_OUTCOME_CODES = ['ERAFT_OUTCOME_UNKNOWN', 'ERAFT_TIMEOUT'] as const;

interface IssuedWrite {
  readonly key: string;
  /** The state and the result of the call's promise. */
  readonly call: Tracked<WriteResult<unknown>>;
}

async function run(seed: number): Promise<void> {
  const random = seededRandom(seed);
  const randomInt = (n: number): number => Math.floor(random() * n);
  const pick = <T>(list: readonly T[]): T => list[randomInt(list.length)] as T;
  // `kv` is the client. `model` stands in for the cluster, and `model.handle(frame)` processes a request.
  const { kv, model, transport, clock } = createFixture({ random });
  const expiresSessions = random() < 0.3;
  const faultRate = random() * 0.5;
  const delayedFrames: Buffer[] = [];
  const writes: IssuedWrite[] = [];
  transport.actionFor = (frame) => {
    if (random() >= faultRate) return 'respond';
    switch (randomInt(6)) {
      case 0:
        return 'drop response';
      case 1:
      case 2:
        delayedFrames.push(frame);
        return 'drop request';
      case 3:
        delayedFrames.push(frame);
        return new EraftError(pick(UNKNOWN_OUTCOME_CODES), 'injected error: outcome unknown');
      default:
        return new EraftError(pick(NOT_APPLIED_CODES), 'injected error: not applied');
    }
  };
  for (let step = 0; step < 150; step++) {
    for (let n = randomInt(4); n > 0; n--) {
      const key = `k${writes.length}`;
      const controller = random() < 0.1 ? new AbortController() : undefined;
      // `previous` asks for the key's previous value.
      const options = { timeoutMs: 1 + randomInt(400), signal: controller?.signal, previous: random() < 0.3 };
      writes.push({ key, call: track(kv.put(key, 'v', options)) });
      if (controller !== undefined) clock.after(randomInt(200), () => controller.abort());
    }
    if (random() < 0.3 && delayedFrames.length > 0)
      model.handle(delayedFrames.splice(randomInt(delayedFrames.length), 1)[0] ?? Buffer.alloc(0));
    if (random() < 0.05 && transport.isUp) transport.down(new EraftError('ERAFT_UNAVAILABLE', 'cut'));
    if (random() < 0.3 && !transport.isUp) transport.up();
    if (expiresSessions && random() < 0.03) model.sessions.delete(pick([...model.sessions.keys()]) ?? 0);
    // Ending the event-loop turn sends the queued writes without advancing time.
    await (random() < 0.5 ? clock.endTurn() : clock.advance(randomInt(30)));
  }
  transport.actionFor = () => 'respond';
  if (transport.isUp) transport.down(new EraftError('ERAFT_UNAVAILABLE', 'cut'));
  transport.up();
  const finalPut = track(kv.put('last', ''));
  await clock.advance(10_000);
  for (const delayedFrame of delayedFrames) model.handle(delayedFrame);
  assert.equal(finalPut.state, 'fulfilled', 'writes must succeed after the network has healed');
  checkOutcomes(writes, model.applied);
  // No timer may be left running.
  assert.equal(clock.timerCount, 0);
}

/** Checks the reported outcome of each write against the commands that the model has applied. */
function checkOutcomes(
  writes: readonly IssuedWrite[],
  applied: readonly { readonly key: string; readonly revision: number }[],
): void {
  const revisionsByKey = new Map<string, number[]>();
  for (const { key, revision } of applied) revisionsByKey.set(key, [...(revisionsByKey.get(key) ?? []), revision]);
  for (const { key, call } of writes) {
    const revisions = revisionsByKey.get(key) ?? [];
    assert.ok(revisions.length <= 1, `${key} was applied ${revisions.length} times`);
    if (call.state === 'fulfilled')
      assert.deepEqual(
        [call.value?.revision],
        revisions,
        `${key} was acknowledged, so it must be applied at the returned revision`,
      );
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
