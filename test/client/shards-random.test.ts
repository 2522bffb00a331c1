// Randomized test of write ordering and exactly-once application while shards split.
//
// The faults are those of exactly-once.test.ts: lost requests and responses, delayed requests, and rejections with the
// outcome "not applied" or "unknown". In addition, shards split continually, and the node may return a stale shard map.
// At the end, all delayed requests are delivered. The combined log of all groups then shows, for each key, how often
// and in which order its writes were applied.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../ts/base/errors.js';
import { seededRandom } from '../../ts/base/random.js';
import type { Entry } from '../../ts/client/key-value.js';
import { COMMAND } from '../../ts/proto/command-batch.js';
import { FRAME, frameBody } from '../../ts/proto/frame.js';
import { decodeBatchKind } from '../../ts/proto/loans.js';
import { FakeCluster } from '../support/client/fake-cluster.js';
import type { Applied } from '../support/client/model.js';
import { consecutiveSeeds } from '../support/seeds.js';
import { type Bench, benchOf, type Watched, watch } from './fake-link.js';

const SEEDS = consecutiveSeeds(100);

const CERTAIN = ['ERAFT_NOT_LEADER', 'ERAFT_UNAVAILABLE', 'ERAFT_OVERLOADED'] as const;
const DOUBTFUL = ['ERAFT_OUTCOME_UNKNOWN', 'ERAFT_TIMEOUT'] as const;

/** Keys that are written once at the start. Every scan must return each of them exactly once. */
const PILLARS = ['a', 'c', 'e', 'g', 'i'];
const KEYS = ['b0', 'b1', 'd0', 'd1', 'f0', 'f1', 'h0', 'h1', 'j0', 'j1'];
/**
 * A deleteRange uses its write id times this step as its limit. The request to each shard carries the remaining limit,
 * which still rounds up to the id.
 */
const LIMIT_STEP = 1_000_000;

/** A write that the client issued, with a predicate for the keys that it affects. */
interface Made {
  readonly id: number;
  readonly call: Watched<unknown>;
  touches(key: string): boolean;
}

class History {
  readonly bench: Bench<FakeCluster>;
  readonly made: Made[] = [];
  readonly scans: Watched<unknown>[] = [];
  /** Whether this run issues deleteRange calls, which may delete the static keys. */
  readonly #deletes: boolean;
  readonly random: () => number;
  readonly #late: Buffer[] = [];

  constructor(seed: number) {
    this.random = seededRandom(seed);
    this.#deletes = this.random() < 0.5;
    this.bench = benchOf(new FakeCluster(), { random: this.random });
  }

  below(n: number): number {
    return Math.floor(this.random() * n);
  }

  pick<T>(list: readonly T[]): T {
    return list[this.below(list.length)] as T;
  }

  async run(): Promise<void> {
    const { kv, link, clock, model: cluster } = this.bench;
    for (const pillar of PILLARS) void kv.put(pillar, '');
    await clock.settle();
    const forgetful = this.random() < 0.2;
    const trouble = this.random() < 0.3 ? 0 : this.random() * 0.4;
    link.fate = (frame) => {
      if (this.random() >= trouble) return 'respond';
      const isWide = frame[0] === FRAME.write && decodeBatchKind(frameBody(frame)) === 'wide';
      if (isWide && this.random() < 0.5)
        return new EraftError('ERAFT_UNAVAILABLE', 'injected error: cannot lock keys', { shard: cluster.groupOf(this.pick(KEYS)) });
      if (this.random() < 0.5) return this.pick(['drop response', new EraftError(this.pick(CERTAIN), 'injected error: not applied')]);
      this.#late.push(frame);
      return this.pick(['drop request', new EraftError(this.pick(DOUBTFUL), 'injected error: outcome unknown')]);
    };
    for (let step = 0; step < 120; step++) {
      for (let n = this.below(5); n > 0; n--) this.#write(this.made.length + 1);
      if (this.random() < 0.1) this.scans.push(watch(this.#scan()));
      if (this.random() < 0.12) cluster.split(this.pick([...KEYS, ...PILLARS]));
      cluster.behind = this.random() < 0.3 ? this.below(3) : 0;
      if (this.random() < 0.3) this.#deliverOne();
      if (forgetful && this.random() < 0.05) this.pick([...cluster.groups.values()]).sessions.clear();
      if (this.random() < 0.05 && link.isUp) link.down(new EraftError('ERAFT_UNAVAILABLE', 'cut'));
      if (this.random() < 0.4 && !link.isUp) link.up();
      const dice = this.below(4);
      if (dice === 0)
        await new Promise((resolve) => setImmediate(resolve)); // Delivers responses without ending the turn.
      else await (dice === 1 ? clock.endTurn() : clock.pass(this.below(30)));
    }
    link.fate = () => 'respond';
    cluster.behind = 0;
    if (link.isUp) link.down(new EraftError('ERAFT_UNAVAILABLE', 'cut'));
    link.up();
    const last = KEYS.map((key) => watch(kv.put(key, '')));
    await clock.pass(10_000);
    while (this.#late.length > 0) this.#deliverOne();
    // A scan requests its next page from a promise callback, which the virtual clock does not wait for.
    for (let i = 0; i < 500 && this.scans.some(({ state }) => state === 'pending'); i++) await clock.pass(1);
    for (const put of last) assert.equal(put.state, 'fulfilled', `writes must succeed after the network has healed: ${String(put.error)}`);
    assert.deepEqual(
      [this.scans.filter(({ state }) => state === 'pending').length, clock.alarms],
      [0, 0],
      'no scan or timer may remain pending',
    );
  }

  #deliverOne(): void {
    const [copy] = this.#late.splice(this.below(this.#late.length), 1);
    if (copy !== undefined) this.bench.model.handle(copy);
  }

  #write(id: number): void {
    const { kv } = this.bench;
    const o = { timeoutMs: this.random() < 0.2 ? 1 + this.below(200) : 5_000 };
    const [key, other] = [this.pick(KEYS), this.pick(KEYS)];
    const dice = this.below(20);
    if (dice === 0 && this.#deletes) {
      const [first = '', end = ''] = [key, other].sort();
      const call = kv.deleteRange({ gt: first, lt: end, limit: id * LIMIT_STEP, reverse: this.random() < 0.5, ...o });
      this.#note(id, call, (each) => each > first && each < end);
    } else if (dice < 4 && key !== other) {
      const call = kv.transact(
        [
          { append: key, value: `${id};` },
          { append: other, value: `${id};` },
        ],
        o,
      );
      this.#note(id, call, (each) => each === key || each === other);
    } else {
      this.#note(id, kv.append(key, `${id};`, o), (each) => each === key);
    }
  }

  #note(id: number, call: Promise<unknown>, touches: (key: string) => boolean): void {
    this.made.push({ id, call: watch(call), touches });
  }

  async #scan(): Promise<void> {
    const reverse = this.random() < 0.5;
    const found: string[] = [];
    const text = this.bench.kv.as('utf8', 'utf8');
    const pages = text.scan({ reverse, limit: 100, pageBytes: 1 + this.below(60), timeoutMs: 60_000 }).pages();
    for await (const page of pages) found.push(...page.map((entry: Entry<string, string>) => entry.key));
    const sorted = [...new Set(found)].sort();
    assert.deepEqual(found, reverse ? sorted.reverse() : sorted, 'keys must be sorted and unique');
    for (const pillar of this.#deletes ? [] : PILLARS)
      assert.ok(found.includes(pillar), `${pillar} is missing from ${found}`);
  }
}

/** Returns the write id that is encoded in an applied command. */
function idOf({ kind, value, number }: Applied): number {
  return kind === COMMAND.deleteRange ? Math.ceil(number / LIMIT_STEP) : Number(value.slice(0, -1));
}

function appliedTo(key: string, applied: readonly Applied[]): Applied[] {
  const isTold = ({ kind }: Applied): boolean => kind === COMMAND.append || kind === COMMAND.deleteRange;
  return applied.filter((each) => {
    if (!isTold(each)) return false;
    return each.kind === COMMAND.append ? each.key === key : each.key <= key && key < each.value;
  });
}

function check(made: readonly Made[], applied: readonly Applied[]): void {
  for (const key of KEYS) {
    const writes = appliedTo(key, applied);
    const ids = writes.map(idOf);
    const changes = writes.filter(({ changed }) => changed).map(idOf);
    assert.equal(new Set(ids).size, ids.length, `a write to ${key} was applied more than once: ${ids}`);
    // A write that failed with an unknown outcome may still be applied after later writes, so only acknowledged writes
    // must be in order.
    const kept = ids.filter((id) => made[id - 1]?.call.state === 'fulfilled');
    const inOrder = [...kept].sort((a, b) => a - b);
    assert.deepEqual(kept, inOrder, `the writes to ${key} must be applied in call order`);
    for (const { id, call, touches } of made) {
      if (!touches(key)) continue;
      if (call.state === 'fulfilled') assert.ok(ids.includes(id), `write ${id} to ${key} was acknowledged but not applied`);
      else {
        assert.equal(call.state, 'rejected', `write ${id} never settled`);
        assert.ok(EraftError.is(call.error), String(call.error));
        assert.notEqual(call.error.code, 'ERAFT_NOT_HERE');
        if (call.error.outcome === 'not-applied')
          assert.ok(!changes.includes(id), `write ${id} to ${key}: ${call.error.message}`);
      }
    }
  }
}

for (const seed of SEEDS) {
  test(`while shards split, writes to a key are applied once and in call order, seed ${seed}`, async () => {
    const history = new History(seed);
    await history.run();
    check(history.made, history.bench.model.applied);
    for (const scan of history.scans) assert.equal(scan.state, 'fulfilled', String(scan.error));
  });
}
