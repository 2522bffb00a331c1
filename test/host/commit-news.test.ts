import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CommitPiggyback } from '../../ts/host/peers/commit-news.js';
import { CoalescingTimer } from '../../ts/host/tide.js';
import type { Heartbeat, Message } from '../../ts/raft/messages.js';
import { ProcessClock, VirtualTime } from '../../ts/simulation/virtual-clock.js';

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
const told = (messages: readonly Message[]): string[] =>
  messages.map((m) => `${m.type} to ${m.to}: ${'commit' in m ? m.commit : '-'}`);

function bench() {
  const time = new VirtualTime();
  let woken = 0;
  const news = new CommitPiggyback(new CoalescingTimer(new ProcessClock(time)), 50, () => woken++);
  return { time, news, woken: () => woken };
}

test('a heartbeat that carries only a commit index is held, and dropped if an append follows', () => {
  const { time, news, woken } = bench();
  assert.deepEqual(told(news.filterOutgoing([append(2, 0), append(3, 0)])), ['append to 2: 0', 'append to 3: 0']);
  assert.deepEqual(news.filterOutgoing([heartbeat(2, 1), heartbeat(3, 1)]), []);
  assert.deepEqual(told(news.filterOutgoing([append(2, 1)])), ['append to 2: 1']);
  assert.deepEqual(news.takeDue(), [], 'no held heartbeat is due yet');
  time.runTo(100);
  assert.equal(woken(), 1, 'all followers share one timer');
  assert.deepEqual(told(news.takeDue()), ['heartbeat to 3: 1'], 'follower 2 already received the commit index in an append');
  assert.deepEqual(news.takeDue(), []);
});

test('of several held heartbeats only the latest is sent, and a later one starts a new timer', () => {
  const { time, news, woken } = bench();
  news.filterOutgoing([append(2, 0)]);
  for (const commit of [1, 2, 3]) news.filterOutgoing([heartbeat(2, commit)]);
  time.runTo(50);
  assert.deepEqual(told(news.takeDue()), ['heartbeat to 2: 3']);
  news.filterOutgoing([heartbeat(2, 4)]);
  time.runTo(100);
  assert.deepEqual(told(news.takeDue()), ['heartbeat to 2: 4']);
  assert.equal(woken(), 2);
});

test("a heartbeat is sent immediately if it is the term's first message or carries a new ReadIndex round", () => {
  const { news } = bench();
  assert.deepEqual(told(news.filterOutgoing([heartbeat(2, 1)])), ['heartbeat to 2: 1']);
  assert.deepEqual(told(news.filterOutgoing([heartbeat(2, 1, 1)])), ['heartbeat to 2: 1']);
  assert.deepEqual(told(news.filterOutgoing([heartbeat(2, 1, 2)])), ['heartbeat to 2: 1']);
  assert.deepEqual(news.filterOutgoing([heartbeat(2, 2, 2)]), []);
  assert.deepEqual(told(news.filterOutgoing([heartbeat(2, 2, 2, 4)])), ['heartbeat to 2: 2'], 'a new term is sent even if the round is unchanged');
});

test('after stop, a held heartbeat does not fire the timer', () => {
  const { time, news, woken } = bench();
  news.filterOutgoing([append(2, 0)]);
  news.filterOutgoing([heartbeat(2, 1)]);
  news.stop();
  time.runTo(100);
  assert.equal(woken(), 0);
});

test('with many groups, held heartbeats wait longer and are released together, within one tick', () => {
  const time = new VirtualTime();
  const tide = new CoalescingTimer(new ProcessClock(time));
  const wokenAt = new Set<number>();
  const groups = Array.from({ length: 64 }, () => new CommitPiggyback(tide, 50, () => wokenAt.add(time.now())));
  for (const [i, count] of [64, 64, 1, 1].entries()) {
    for (const news of groups.slice(0, count)) news.filterOutgoing([append(2, i), heartbeat(2, i + 1)]);
    time.runTo(100 * (i + 1));
  }
  assert.deepEqual([...wokenAt], [5, 150, 250, 305]);
});
