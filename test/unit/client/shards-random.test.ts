// Randomized test of write ordering and exactly-once application while shards split.
//
// The faults are those of exactly-once.test.ts: lost requests and responses, delayed requests, and errors that report a
// write as "not applied" or its outcome as "unknown". In addition, shards split continually, and the fake cluster may
// return a stale shard map. At the end, all delayed requests are delivered. The combined log of all shards then shows,
// for each key, how often and in which order its writes were applied.
//
// A second test also locks and unlocks keys, so that the writes use every lane (see `LANE` in ts/client/pipeline.ts).

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { seededRandom } from '../../../ts/base/random.js';
import type { Entry } from '../../../ts/client/key-value.js';
import { LANE } from '../../../ts/client/pipeline.js';
import { WritePipeline } from '../../../ts/client/writes/pipeline.js';
import { COMMAND, decodeBatchKind } from '../../../ts/proto/command-batch.js';
import { FRAME, frameBody } from '../../../ts/proto/frame.js';
import { FakeCluster } from '../../support/client/fake-cluster.js';
import type { AppliedCommand } from '../../support/client/model.js';
import { consecutiveSeeds } from '../../support/seeds.js';
import { createFixtureFor, type Fixture, type Tracked, track } from './fake-transport.js';

const SEEDS = consecutiveSeeds(100);

const NOT_APPLIED_CODES = ['ERAFT_NOT_LEADER', 'ERAFT_UNAVAILABLE', 'ERAFT_OVERLOADED'] as const;
const UNKNOWN_OUTCOME_CODES = ['ERAFT_OUTCOME_UNKNOWN', 'ERAFT_TIMEOUT'] as const;

/** Keys that are written once at the start. Every scan must return each of them exactly once. */
const STATIC_KEYS = ['a', 'c', 'e', 'g', 'i'];
const KEYS = ['b0', 'b1', 'd0', 'd1', 'f0', 'f1', 'h0', 'h1', 'j0', 'j1'];
/**
 * Each write carries its id, so that it can be found in the log. An append writes the value `<id>;`. A deleteRange has
 * no value, so it carries the id in its limit, as id * LIMIT_STEP. The client sends a deleteRange to one shard after
 * another, and subtracts the keys already deleted from the limit. That is why `writeIdOf` rounds up.
 */
const LIMIT_STEP = 100;

/** A write that the client issued, with a predicate for the keys that it affects. */
interface IssuedWrite {
  readonly id: number;
  readonly call: Tracked<unknown>;
  touches(key: string): boolean;
}

/** One run of the test: a client that issues random writes and scans while faults are injected. */
class RandomRun {
  /** `fixture.model` is the whole fake cluster. */
  readonly fixture: Fixture<FakeCluster>;
  readonly issued: IssuedWrite[] = [];
  readonly scans: Tracked<unknown>[] = [];
  /** Whether this run issues deleteRange calls, which may delete the static keys. */
  readonly #usesDeleteRange: boolean;
  readonly random: () => number;
  readonly #delayedFrames: Buffer[] = [];

  constructor(seed: number) {
    this.random = seededRandom(seed);
    this.#usesDeleteRange = this.random() < 0.5;
    this.fixture = createFixtureFor(new FakeCluster(), { random: this.random });
  }

  randomInt(n: number): number {
    return Math.floor(this.random() * n);
  }

  pick<T>(list: readonly T[]): T {
    return list[this.randomInt(list.length)] as T;
  }

  async run(locksKeys = false): Promise<void> {
    const { kv, transport, clock, model: cluster } = this.fixture;
    for (const staticKey of STATIC_KEYS) void kv.put(staticKey, '');
    await clock.runUntilIdle();
    const expiresSessions = this.random() < 0.2;
    const faultRate = this.random() < 0.3 ? 0 : this.random() * 0.4;
    // Decides the outcome of each request. Returning an error answers the request with that error, without executing
    // it.
    transport.actionFor = (frame) => {
      if (this.random() >= faultRate) return 'respond';
      const isCrossShard = frame[0] === FRAME.write && decodeBatchKind(frameBody(frame)) === 'crossShard';
      if (isCrossShard && this.random() < 0.5)
        return new EraftError('ERAFT_UNAVAILABLE', 'injected error: cannot lock keys', {
          shard: cluster.groupOf(this.pick(KEYS)),
        });
      if (this.random() < 0.5)
        return this.pick([
          'drop response',
          new EraftError(this.pick(NOT_APPLIED_CODES), 'injected error: not applied'),
        ]);
      // The client gets no response or an unknown outcome, and the request still reaches the cluster later.
      this.#delayedFrames.push(frame);
      return this.pick([
        'drop request',
        new EraftError(this.pick(UNKNOWN_OUTCOME_CODES), 'injected error: outcome unknown'),
      ]);
    };
    for (let step = 0; step < 120; step++) {
      for (let n = this.randomInt(5); n > 0; n--) this.#write(this.issued.length + 1);
      if (this.random() < 0.1) this.scans.push(track(this.#scan()));
      if (this.random() < 0.12) cluster.split(this.pick([...KEYS, ...STATIC_KEYS]));
      if (locksKeys && cluster.groups.size > 2) this.#changeLocks();
      // The number of versions by which the served shard map is out of date.
      cluster.shardMapLag = this.random() < 0.3 ? this.randomInt(3) : 0;
      if (this.random() < 0.3) this.#deliverDelayedFrame();
      if (expiresSessions && this.random() < 0.05) this.pick([...cluster.groups.values()]).sessions.clear();
      if (this.random() < 0.05 && transport.isUp) transport.down(new EraftError('ERAFT_UNAVAILABLE', 'cut'));
      if (this.random() < 0.4 && !transport.isUp) transport.up();
      // The client sends its queued writes at the end of a turn (an event-loop iteration), which `clock` controls.
      const choice = this.randomInt(4);
      if (choice === 0)
        await new Promise((resolve) => setImmediate(resolve)); // Delivers responses, but sends no queued writes.
      else await (choice === 1 ? clock.endTurn() : clock.advance(this.randomInt(30)));
    }
    transport.actionFor = () => 'respond';
    cluster.shardMapLag = 0;
    cluster.lockedKeys.clear();
    if (transport.isUp) transport.down(new EraftError('ERAFT_UNAVAILABLE', 'cut'));
    transport.up();
    const finalPuts = KEYS.map((key) => track(kv.put(key, '')));
    await clock.advance(10_000);
    while (this.#delayedFrames.length > 0) this.#deliverDelayedFrame();
    // A scan requests its next page from a promise callback, which the virtual clock does not wait for.
    for (let i = 0; i < 500 && this.scans.some(({ state }) => state === 'pending'); i++) await clock.advance(1);
    for (const put of finalPuts)
      assert.equal(put.state, 'fulfilled', `writes must succeed after the network has healed: ${String(put.error)}`);
    assert.deepEqual(
      [this.scans.filter(({ state }) => state === 'pending').length, clock.timerCount],
      [0, 0],
      'no scan or timer may remain pending',
    );
  }

  #changeLocks(): void {
    const { lockedKeys } = this.fixture.model;
    for (const key of lockedKeys) if (this.random() < 0.1) lockedKeys.delete(key);
    if (this.random() < 0.2) lockedKeys.add(this.pick(KEYS));
  }

  #deliverDelayedFrame(): void {
    const [frame] = this.#delayedFrames.splice(this.randomInt(this.#delayedFrames.length), 1);
    if (frame !== undefined) this.fixture.model.handle(frame);
  }

  #write(id: number): void {
    const { kv } = this.fixture;
    const options = { timeoutMs: this.random() < 0.2 ? 1 + this.randomInt(200) : 5_000 };
    const [key, other] = [this.pick(KEYS), this.pick(KEYS)];
    const choice = this.randomInt(20);
    if (choice === 0 && this.#usesDeleteRange) {
      const [first = '', end = ''] = [key, other].sort();
      const call = kv.deleteRange({
        gt: first,
        lt: end,
        limit: id * LIMIT_STEP,
        reverse: this.random() < 0.5,
        ...options,
      });
      this.#record(id, call, (candidate) => candidate > first && candidate < end);
    } else if (choice < 4 && key !== other) {
      const call = kv.transact(
        [
          { append: key, value: `${id};` },
          { append: other, value: `${id};` },
        ],
        options,
      );
      this.#record(id, call, (candidate) => candidate === key || candidate === other);
    } else {
      this.#record(id, kv.append(key, `${id};`, options), (candidate) => candidate === key);
    }
  }

  #record(id: number, call: Promise<unknown>, touches: (key: string) => boolean): void {
    this.issued.push({ id, call: track(call), touches });
  }

  async #scan(): Promise<void> {
    const reverse = this.random() < 0.5;
    const found: string[] = [];
    const textKv = this.fixture.kv.as('utf8', 'utf8');
    const pages = textKv.scan({ reverse, limit: 100, pageBytes: 1 + this.randomInt(60), timeoutMs: 60_000 }).pages();
    for await (const page of pages) found.push(...page.map((entry: Entry<string, string>) => entry.key));
    const sorted = [...new Set(found)].sort();
    assert.deepEqual(found, reverse ? sorted.reverse() : sorted, 'keys must be sorted and unique');
    for (const staticKey of this.#usesDeleteRange ? [] : STATIC_KEYS)
      assert.ok(found.includes(staticKey), `${staticKey} is missing from ${found}`);
  }
}

/** Returns the write id that is encoded in an applied command. For a deleteRange, `operand` is its limit. */
function writeIdOf({ kind, value, operand = 0 }: AppliedCommand): number {
  return kind === COMMAND.deleteRange ? Math.ceil(operand / LIMIT_STEP) : Number(value.slice(0, -1));
}

function appliedTo(key: string, applied: readonly AppliedCommand[]): AppliedCommand[] {
  const carriesWriteId = ({ kind }: AppliedCommand): boolean => kind === COMMAND.append || kind === COMMAND.deleteRange;
  return applied.filter((command) => {
    if (!carriesWriteId(command)) return false;
    // In a deleteRange command, `key` is the start of the range and `value` is its end.
    return command.kind === COMMAND.append ? command.key === key : command.key <= key && key < command.value;
  });
}

function checkWrites(issued: readonly IssuedWrite[], applied: readonly AppliedCommand[]): void {
  for (const key of KEYS) {
    const writes = appliedTo(key, applied);
    const ids = writes.map(writeIdOf);
    // A range deletion that is reported as not applied may still be in the log, provided that it deleted nothing.
    const effectiveIds = writes.filter(({ changed }) => changed).map(writeIdOf);
    assert.equal(new Set(ids).size, ids.length, `a write to ${key} was applied more than once: ${ids}`);
    // A write that failed with an unknown outcome may still be applied after later writes, so only acknowledged writes
    // must be in order.
    const acknowledged = ids.filter((id) => issued[id - 1]?.call.state === 'fulfilled');
    const inOrder = [...acknowledged].sort((a, b) => a - b);
    assert.deepEqual(acknowledged, inOrder, `the writes to ${key} must be applied in call order`);
    for (const { id, call, touches } of issued) {
      if (!touches(key)) continue;
      if (call.state === 'fulfilled')
        assert.ok(ids.includes(id), `write ${id} to ${key} was acknowledged but not applied`);
      else {
        assert.equal(call.state, 'rejected', `write ${id} never settled`);
        assert.ok(EraftError.is(call.error), String(call.error));
        assert.notEqual(call.error.code, 'ERAFT_WRONG_SHARD');
        if (call.error.outcome === 'not-applied')
          assert.ok(!effectiveIds.includes(id), `write ${id} to ${key}: ${call.error.message}`);
      }
    }
  }
}

for (const seed of SEEDS) {
  test(`while shards split, writes to a key are applied once and in call order, seed ${seed}`, async () => {
    const randomRun = new RandomRun(seed);
    await randomRun.run();
    checkWrites(randomRun.issued, randomRun.fixture.model.applied);
    for (const scan of randomRun.scans) assert.equal(scan.state, 'fulfilled', String(scan.error));
  });
}

test('while keys are locked and shards split, writes in all lanes are applied once and in call order', async (t) => {
  const lanes = new Set<number>();
  const { flush } = WritePipeline.prototype;
  // A mock would record a stack trace for each of the many calls.
  WritePipeline.prototype.flush = function () {
    lanes.add(this.lane);
    flush.call(this);
  };
  t.after(() => Object.assign(WritePipeline.prototype, { flush }));
  for (const seed of SEEDS) {
    await t.test(`seed ${seed}`, async () => {
      const randomRun = new RandomRun(seed);
      await randomRun.run(/* locksKeys */ true);
      checkWrites(randomRun.issued, randomRun.fixture.model.applied);
    });
  }
  assert.deepEqual([...lanes].sort(), Object.values(LANE));
});
