// The schedule of continuous backup, with a source whose state is a number that grows with each capture.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Catalog } from '../../../ts/backup/catalog.js';
import { writeOwnerMarker } from '../../../ts/backup/owner-marker.js';
import { EraftError } from '../../../ts/base/errors.js';
import { MiB } from '../../../ts/base/limits.js';
import { BackupSchedule } from '../../../ts/kv/backup/continuous-schedule.js';
import { GuardedTarget } from '../../../ts/kv/backup/guarded-target.js';
import { BACKUP_DEFAULTS } from '../../../ts/proto/continuous-backup.js';
import { Prng } from '../../../ts/simulation/prng.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';
import { MemoryTarget } from '../../support/memory-target.js';

async function startSchedule(periods = {}) {
  const time = new VirtualTime();
  const clock = new ProcessClock(time);
  const target = new MemoryTarget();
  const controller = new AbortController();
  const events: string[] = [];
  const state = { captures: 0, pinned: 0, backlog: 0, historyStart: 0 };
  const capture = async () => {
    const positions = String(++state.captures);
    state.pinned++;
    return {
      startedAtMs: time.unixMs(),
      timeMs: time.unixMs(),
      positions,
      async *streamFull() {
        yield Buffer.from(positions);
      },
      async *streamChanges(since: string) {
        if (Number(since) < state.historyStart) throw new EraftError('ERAFT_HISTORY_LOST', 'the changes are gone');
        yield Buffer.from(`${since}-${positions}`);
      },
      release: () => void state.pinned--,
    };
  };
  await writeOwnerMarker(target, 'cluster');
  const schedule = new BackupSchedule({
    source: { capture, pendingChangeBytes: async () => state.backlog },
    target: new GuardedTarget(target, clock),
    clusterId: 'cluster',
    setting: { target: target.location, ...BACKUP_DEFAULTS, ...periods },
    shards: () => [{ group: 1, leader: 1 }],
    clock,
    unixMs: () => time.unixMs(),
    random: new Prng(1, 'ids').next,
    report: (type) => events.push(type),
    signal: controller.signal,
  });
  void schedule.run();
  const runFor = async (ms: number): Promise<void> => {
    let isDone = false;
    clock.after(ms, () => {
      isDone = true;
    });
    do await new Promise(setImmediate);
    while (!isDone && time.step());
  };
  await runFor(6_000);
  return { schedule, target, controller, events, state, runFor };
}

test('after failed uploads, the chain continues from the last stored point', async () => {
  const { schedule, target, events, runFor } = await startSchedule();
  target.intercept = (operation) => assert.notEqual(operation, 'put');
  await runFor(20_000);
  assert.ok(schedule.progress.problem);
  target.intercept = undefined;
  await runFor(10_000);
  assert.deepEqual(events, ['backup-full', 'backup-failed', 'backup-resumed']);
  assert.deepEqual(schedule.progress.gaps, []);
  const catalog = await Catalog.open(target);
  let position = '1';
  for (const increment of catalog.chainAt().increments) {
    let text = '';
    for await (const chunk of catalog.read(increment)) text += chunk;
    const [from, to = ''] = text.split('-');
    assert.equal(from, position);
    position = to;
  }
});

test('lost history is reported as a gap, and starts a new chain', async () => {
  const { schedule, events, state, runFor } = await startSchedule();
  state.historyStart = state.captures + 1;
  await runFor(15_000);
  assert.deepEqual(events, ['backup-full', 'backup-gap', 'backup-full']);
  assert.equal(schedule.progress.gaps.length, 1);
});

test('a hanging upload is given up, and nothing else is sent until it returns', async () => {
  const { schedule, target, controller, state, runFor } = await startSchedule();
  const hanging: ((value?: unknown) => void)[] = [];
  target.intercept = (operation) => operation === 'put' && new Promise((resolve) => hanging.push(resolve));
  await runFor(90_000);
  assert.ok(schedule.progress.problem);
  assert.deepEqual([state.pinned, hanging.length], [0, 1]);
  hanging[0]?.();
  await runFor(5_000);
  assert.deepEqual([state.pinned, hanging.length], [1, 2]);
  controller.abort();
  await runFor(1);
  assert.equal(state.pinned, 0);
});

test('restore points continue during a slow full backup, and old chains are pruned', async () => {
  const { schedule, target, state, runFor } = await startSchedule({ fullEveryMs: 20_000, retentionMs: 30_000 });
  const startMs = schedule.progress.ranges[0]?.fromMs ?? Number.NaN;
  await runFor(70_000);
  target.intercept = (operation, name) => operation === 'put' && name.endsWith('.full') && new Promise(() => undefined);
  await runFor(25_000);
  const { ageMs, ranges, gaps } = schedule.progress;
  assert.deepEqual([state.pinned, gaps], [1, []]);
  assert.ok(Number(ageMs) <= 5_000 && Number(ranges[0]?.fromMs) > startMs);
});

test('a large backlog causes early points, and a long chain an early full backup', async () => {
  const { events, state, runFor } = await startSchedule();
  state.backlog = 64 * MiB;
  await runFor(2_100_000);
  assert.ok(state.captures > 4_096);
  assert.deepEqual(events, ['backup-full', 'backup-full']);
});

test('an operation that still hangs long after it was aborted prevents further operations', async (t) => {
  const time = new VirtualTime();
  const target = new MemoryTarget();
  t.mock.method(target, 'delete', () => new Promise(() => undefined));
  const clock = new ProcessClock(time);
  const cancel = t.mock.fn();
  t.mock.method(clock, 'after', () => ({ cancel }), { times: 1 });
  const guarded = new GuardedTarget(target, clock);
  const controller = new AbortController();
  const aborted = assert.rejects(guarded.delete('a', controller.signal));
  controller.abort();
  await aborted;
  assert.equal(cancel.mock.callCount(), 1, 'a remaining timer would delay the exit of the process');
  clock.after(60_000, () => undefined);
  while (time.step());
  await assert.rejects(guarded.put('b', []), { code: 'ERAFT_IO' });
});
