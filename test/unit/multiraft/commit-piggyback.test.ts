// Commit piggybacking: a heartbeat that only announces a new commit index is held briefly, because the next append
// usually carries that index anyway. All Raft groups of a node share one timer for releasing held heartbeats.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CoalescingTimer } from '../../../ts/multiraft/coalescing-timer.js';
import { CommitPiggyback } from '../../../ts/multiraft/peers/commit-piggyback.js';
import type { Heartbeat, Message } from '../../../ts/raft/messages.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';

/**
 * `round` is the ReadIndex round, which the leader increments to confirm its leadership for new reads. `session` and
 * `compactionLimit` do not matter here.
 */
const heartbeat = (to: number, commit: number, round = 0, term = 3): Heartbeat => ({
  type: 'heartbeat',
  from: 1,
  to,
  term,
  session: 1,
  commit,
  compactionLimit: 0,
  round,
});
const append = (to: number, commit: number): Message => ({
  ...heartbeat(to, commit),
  type: 'append',
  index: commit,
  logTerm: 3,
  entries: [],
  last: commit + 1,
});
const summarize = (messages: readonly Message[]): string[] =>
  messages.map((m) => `${m.type} to ${m.to}: ${'commit' in m ? m.commit : '-'}`);

/**
 * Returns a CommitPiggyback with a Raft tick of 50 ms. `wakeups` counts how often its timer has fired. `filterOutgoing`
 * returns the messages to send now, and `takeDue` the held heartbeats whose delay has ended.
 */
function setUp() {
  const time = new VirtualTime();
  let wakeups = 0;
  const piggyback = new CommitPiggyback(new CoalescingTimer(new ProcessClock(time)), 50, () => wakeups++);
  return { time, piggyback, wakeups: () => wakeups };
}

test('a heartbeat that carries only a commit index is held, and dropped if an append follows', () => {
  const { time, piggyback, wakeups } = setUp();
  assert.deepEqual(summarize(piggyback.filterOutgoing([append(2, 0), append(3, 0)])), [
    'append to 2: 0',
    'append to 3: 0',
  ]);
  assert.deepEqual(piggyback.filterOutgoing([heartbeat(2, 1), heartbeat(3, 1)]), []);
  assert.deepEqual(summarize(piggyback.filterOutgoing([append(2, 1)])), ['append to 2: 1']);
  assert.deepEqual(piggyback.takeDue(), [], 'no held heartbeat is due yet');
  time.runTo(100);
  assert.equal(wakeups(), 1, 'all followers share one timer');
  assert.deepEqual(
    summarize(piggyback.takeDue()),
    ['heartbeat to 3: 1'],
    'follower 2 already received the commit index in an append',
  );
  assert.deepEqual(piggyback.takeDue(), []);
});

test('of several held heartbeats only the latest is sent, and a later one starts a new timer', () => {
  const { time, piggyback, wakeups } = setUp();
  piggyback.filterOutgoing([append(2, 0)]);
  for (const commit of [1, 2, 3]) piggyback.filterOutgoing([heartbeat(2, commit)]);
  time.runTo(50);
  assert.deepEqual(summarize(piggyback.takeDue()), ['heartbeat to 2: 3']);
  piggyback.filterOutgoing([heartbeat(2, 4)]);
  time.runTo(100);
  assert.deepEqual(summarize(piggyback.takeDue()), ['heartbeat to 2: 4']);
  assert.equal(wakeups(), 2);
});

test("a heartbeat is sent immediately if it is the term's first message or carries a new ReadIndex round", () => {
  const { piggyback } = setUp();
  assert.deepEqual(summarize(piggyback.filterOutgoing([heartbeat(2, 1)])), ['heartbeat to 2: 1']);
  assert.deepEqual(summarize(piggyback.filterOutgoing([heartbeat(2, 1, 1)])), ['heartbeat to 2: 1']);
  assert.deepEqual(summarize(piggyback.filterOutgoing([heartbeat(2, 1, 2)])), ['heartbeat to 2: 1']);
  assert.deepEqual(piggyback.filterOutgoing([heartbeat(2, 2, 2)]), []);
  assert.deepEqual(
    summarize(piggyback.filterOutgoing([heartbeat(2, 2, 2, 4)])),
    ['heartbeat to 2: 2'],
    'a new term is sent even if the round is unchanged',
  );
});

test('after stop, a held heartbeat does not fire the timer', () => {
  const { time, piggyback, wakeups } = setUp();
  piggyback.filterOutgoing([append(2, 0)]);
  piggyback.filterOutgoing([heartbeat(2, 1)]);
  piggyback.stop();
  time.runTo(100);
  assert.equal(wakeups(), 0);
});

test('with many groups, held heartbeats wait longer and are released together, within one tick', () => {
  const time = new VirtualTime();
  const timer = new CoalescingTimer(new ProcessClock(time));
  const wakeTimes = new Set<number>();
  const piggybacks = Array.from({ length: 64 }, () => new CommitPiggyback(timer, 50, () => wakeTimes.add(time.now())));
  for (const [i, activeGroups] of [64, 64, 1, 1].entries()) {
    for (const piggyback of piggybacks.slice(0, activeGroups))
      piggyback.filterOutgoing([append(2, i), heartbeat(2, i + 1)]);
    time.runTo(100 * (i + 1));
  }
  // The steps start at 0, 100, 200 and 300 ms. The delay is 5 ms for each group that the timer woke last time, but at
  // least 5 ms and at most one tick: 5, 50, 50 and 5 ms.
  assert.deepEqual([...wakeTimes], [5, 150, 250, 305]);
});
