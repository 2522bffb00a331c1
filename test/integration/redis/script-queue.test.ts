// Unit tests of the limit on the scripts that one user has in flight in one shard.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Clock } from '../../../ts/base/clock.js';
import { EraftError } from '../../../ts/base/errors.js';
import { FairShare, SCRIPT_WORK_MAX } from '../../../ts/kv/auth/quota.js';
import type { Execution } from '../../../ts/redis/client/request.js';
import { ScriptQueues } from '../../../ts/redis/listener/script-queue.js';
import { scriptCommands } from '../../../ts/redis/listener/scripts.js';
import { Siblings } from '../../../ts/redis/listener/siblings.js';

interface Result {
  readonly work: number;
}

class Fixture {
  now = 0;
  costBudget = SCRIPT_WORK_MAX;
  readonly #timers: (() => void)[] = [];
  readonly #clock: Clock = {
    now: () => this.now,
    after: (_, callback) => {
      this.#timers.push(callback);
      return { cancel: () => undefined };
    },
    endOfTurn: () => undefined,
  };
  readonly share = new FairShare(this.#clock, () => this.costBudget);
  readonly #queues = new ScriptQueues(this.#clock);
  readonly submitted: { resolve(result: Result): void; reject(error: unknown): void }[] = [];
  readonly errors: string[] = [];
  /** The `onClose` callbacks of the paused connections. */
  readonly pauses = new Set<() => void>();

  /** Starts `count` scripts together, each on its own connection. */
  async start(count: number, overrides: Partial<Execution<Result>> = {}): Promise<void> {
    const submit = (): Promise<Result> => new Promise((resolve, reject) => this.submitted.push({ resolve, reject }));
    const execution = { group: 1, kind: 'singleShard' as const, bytes: 1, deadline: 1_000, submit, ...overrides };
    const pause = (onClose: () => void) => {
      this.pauses.add(onClose);
      return () => void this.pauses.delete(onClose);
    };
    for (let i = 0; i < count; i++)
      this.#queues
        .get(this.share, execution)
        .run(execution, { isClosed: false, pause })
        .catch(({ message }) => this.errors.push(message));
    await nextTurn();
  }

  /** Finishes all scripts in flight, each with the given work, and returns their number. */
  async finish(work: number): Promise<number> {
    const scripts = this.submitted.splice(0);
    for (const { resolve } of scripts) resolve({ work });
    await nextTurn();
    return scripts.length;
  }

  advance(ms: number): void {
    this.now += ms;
    for (const callback of this.#timers.splice(0)) callback();
  }
}

test('only scripts that share a log entry count as one batch', async () => {
  const submittedOf = async (overrides: Partial<Execution<Result>>): Promise<number> => {
    const fixture = new Fixture();
    await fixture.start(2_000, overrides);
    assert.equal(fixture.pauses.size, 2_000 - fixture.submitted.length);
    return fixture.submitted.length;
  };
  // At first, one batch may be in flight. It holds up to 256 scripts and 1 MiB, or one cross-shard script.
  assert.deepEqual(
    await Promise.all([{}, { kind: 'crossShard' as const }, { bytes: 500_000 }].map(submittedOf)),
    [256, 1, 2],
  );
});

test('up to four batches are in flight while they are cheap, and one after an expensive batch', async () => {
  const fixture = new Fixture();
  await fixture.start(100, { kind: 'crossShard' as const });
  const counts: number[] = [];
  for (const work of [1, 1, 1, SCRIPT_WORK_MAX, 1]) counts.push(await fixture.finish(work));
  assert.deepEqual(counts, [1, 2, 4, 4, 1]);
});

test('a script within one shard does not wait behind cross-shard transactions', async () => {
  const fixture = new Fixture();
  await fixture.start(10, { kind: 'crossShard' as const });
  await fixture.start(1);
  assert.equal(fixture.submitted.length, 2);
});

test('waiting scripts start together once a batch has finished and its work is covered', async () => {
  const fixture = new Fixture();
  for (let i = 0; i < 10; i++) await fixture.start(1);
  fixture.share.chargeWork(SCRIPT_WORK_MAX);
  assert.deepEqual([await fixture.finish(SCRIPT_WORK_MAX), fixture.submitted.length], [1, 0]);
  fixture.advance(fixture.share.workDelayMs);
  assert.deepEqual([fixture.submitted.length, fixture.pauses.size], [9, 0]);
});

test('a batch whose outcome is unknown is charged one script budget', async () => {
  const delayAfter = async (
    code: 'ERAFT_TIMEOUT' | 'ERAFT_UNAVAILABLE',
    costBudget = SCRIPT_WORK_MAX,
  ): Promise<number> => {
    const fixture = new Fixture();
    fixture.costBudget = costBudget;
    await fixture.start(100);
    for (const { reject } of fixture.submitted) reject(new EraftError(code, ''));
    await nextTurn();
    return Math.round(fixture.share.workDelayMs);
  };
  // At `WORK_PER_MS`, one budget takes 250 ms, and the first 200 ms of work cause no delay. The outcome of
  // ERAFT_UNAVAILABLE is known, so it is not charged.
  assert.deepEqual([await delayAfter('ERAFT_TIMEOUT'), await delayAfter('ERAFT_UNAVAILABLE')], [50, 0]);
  assert.equal(await delayAfter('ERAFT_TIMEOUT', 4 * SCRIPT_WORK_MAX), 800);
});

test('a waiting script is not submitted after its deadline, or after its connection has closed', async () => {
  const fixture = new Fixture();
  await fixture.start(2, { kind: 'crossShard' as const, deadline: 5_000 });
  for (const onClose of fixture.pauses) onClose();
  await fixture.start(1, { kind: 'crossShard' as const });
  fixture.advance(2_000);
  assert.deepEqual([await fixture.finish(1), fixture.submitted.length], [1, 0]);
  assert.deepEqual(
    fixture.errors.map((message) => message.split(' ')[0]),
    ['TRYAGAIN', 'TRYAGAIN'],
  );
});

test('SCRIPT LOAD is queued like EVAL, because compiling can use up a whole budget', () => {
  const aclScope = { read: [], write: [] };
  const session = { caller: { aclScope } };
  const args = ['script', 'load', 'return 1'].map((arg) => Buffer.from(arg));
  // A session queues the commands that have an `aclScope`.
  assert.equal(scriptCommands(new Siblings())['script|load'].replicated(session as never, args).aclScope, aclScope);
});
