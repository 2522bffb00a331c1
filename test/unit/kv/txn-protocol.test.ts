// The transition tables of the cross-shard transaction protocol (docs/internals/transaction-protocol.md).
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MiB } from '../../../ts/base/limits.js';
import {
  type AttemptEffect,
  type AttemptEvent,
  abortResolution,
  advanceResolution,
  LockAttempt,
  RESOLUTION_START,
  type Resolution,
  type StepResult,
} from '../../../ts/kv/txn/protocol.js';
import { emptyWriteSet } from '../../../ts/proto/txn.js';

const lockName = (letter: string): string => letter.repeat(16);

/** Returns the result of a prepare or fetch step. */
function readSetOf(letter: string, keyCount: number, size = 24) {
  const readSet = { name: lockName(letter), keyCount, revision: 7, bytes: Buffer.alloc(size), fetch: undefined };
  return { type: 'readSet', readSet } as const;
}

/** Returns a read set whose last key has more pages. */
function withFetch({ type, readSet }: ReturnType<typeof readSetOf>) {
  return { type, readSet: { ...readSet, fetch: Buffer.alloc(16) } };
}

function describeEffect(effect: AttemptEffect): string {
  if ('lock' in effect) return `${effect.type} ${effect.lock.name[0]}:${effect.lock.firstKey}-${effect.lock.lastKey}`;
  if (effect.type === 'prepare')
    return `prepare ${effect.group}:${effect.keys.join('')}${effect.mayReadValues ? '' : ' without values'}`;
  if (effect.type === 'retry') return `retry ${effect.group}${effect.isQueueMoving ? ' at once' : ''}`;
  return effect.type === 'lockLocal' ? `lockLocal ${effect.keys.join('')}` : effect.type;
}

// Shard 1 is the coordinator and has key a. Shard 2 has m and n, and shard 3 has x. Capital letters name locks.
const EVENTS = {
  next: { type: 'requestNext' },
  '1 grants': { type: 'lockedLocally', group: 1 },
  '2 grants': { type: 'prepared', group: 2, result: readSetOf('A', 2) },
  '2 grants one key': { type: 'prepared', group: 2, result: readSetOf('B', 1) },
  '2 grants one huge key': { type: 'prepared', group: 2, result: readSetOf('B', 1, 32 * MiB) },
  '2 grants the rest': { type: 'prepared', group: 2, result: readSetOf('C', 1) },
  '2 grants a collection': { type: 'prepared', group: 2, result: withFetch(readSetOf('B', 1, 100)) },
  '2 sends some pages': { type: 'fetched', group: 2, result: withFetch(readSetOf('B', 0, 100)) },
  '2 sends too many pages': { type: 'fetched', group: 2, result: withFetch(readSetOf('B', 0, 24 * MiB)) },
  '2 sends the last pages': { type: 'fetched', group: 2, result: readSetOf('B', 0) },
  '2 refuses pages': { type: 'fetched', group: 2, result: 'refused' },
  '3 grants': { type: 'prepared', group: 3, result: readSetOf('D', 1) },
  '2 refuses': { type: 'prepared', group: 2, result: 'refused' },
  '2 times out': { type: 'prepared', group: 2, result: 'unknown' },
  '2 has a moving queue': { type: 'prepared', group: 2, result: 'queueMoving' },
  '1 wounds': { type: 'wounded', group: 1 },
  '2 wounds': { type: 'wounded', group: 2 },
  '1 fails': { type: 'failed', group: 1 },
  '1 has a moving queue': { type: 'failed', group: 1, isQueueMoving: true },
} satisfies Record<string, AttemptEvent>;

const START = ['next', 'next', 'next'] as const;

/** Each state, as the events that lead to it. */
const STATES = {
  new: [],
  waiting: [...START],
  'locked in 1 and 2': [...START, '1 grants', '2 grants'],
  'locked in 2 and 3': [...START, '2 grants', '3 grants'],
  'lacking one key': [...START, '1 grants', '3 grants', '2 grants one key'],
  'wounded in 1': [...START, '1 grants', '2 grants', '1 wounds'],
  'wounded in 2': [...START, '1 grants', '2 grants', '2 wounds'],
  'wounded during a prepare': [...START, '1 grants', '3 grants', '2 grants one huge key', '2 wounds'],
  fetching: [...START, '2 grants a collection'],
  'wounded during a fetch': [...START, '2 grants a collection', '2 wounds'],
  proposed: [...START, '1 grants', '2 grants', '3 grants'],
  failed: [...START, '1 fails'],
  'waiting in 1': ['next'],
  'waiting in 1 and 2': ['next', 'next'],
  'refused at once by 2': ['next', 'next', '2 refuses'],
} satisfies Record<string, (keyof typeof EVENTS)[]>;

function attemptIn(state: keyof typeof STATES): LockAttempt {
  const attempt = new LockAttempt(1, new Map(['a', 'mn', 'x'].map((keys, i) => [i + 1, [...keys]])));
  for (const event of STATES[state]) attempt.step(EVENTS[event]);
  return attempt;
}

const effectsOf = (attempt: LockAttempt, event: keyof typeof EVENTS): string =>
  attempt.step(EVENTS[event]).map(describeEffect).join(', ');

const proposal = (...locks: string[]): string =>
  `forgetResolved, import ${locks.join(', import ')}, execute, decide ${locks.join(', decide ')}, unlockLocal`;

const ATTEMPT_TABLE: [keyof typeof STATES, keyof typeof EVENTS, next: LockAttempt['state'], effects: string][] = [
  ['new', 'next', 'locking', 'lockLocal a'],
  ['waiting in 1', 'next', 'locking', 'prepare 2:mn'],
  ['waiting in 1', '1 grants', 'locking', ''],
  ['waiting in 1 and 2', 'next', 'locking', 'prepare 3:x'],
  ['refused at once by 2', 'next', 'failed', ''],
  ['new', '1 fails', 'failed', 'unlockLocal, retry 1'],
  ['waiting', '1 grants', 'locking', ''],
  ['waiting', '2 grants', 'locking', ''],
  ['waiting', '2 grants one key', 'locking', 'prepare 2:n'],
  ['waiting', '2 grants one huge key', 'locking', 'prepare 2:n without values'],
  ['waiting', '2 times out', 'failed', 'unlockLocal, retry 2'],
  ['waiting', '2 has a moving queue', 'failed', 'unlockLocal, retry 2 at once'],
  ['waiting', '1 has a moving queue', 'failed', 'unlockLocal, retry 1 at once'],
  ['locked in 1 and 2', '3 grants', 'proposed', proposal('A:m-n', 'D:x-x')],
  ['locked in 1 and 2', '1 wounds', 'locking', 'unlockLocal, lockLocal a'],
  ['locked in 1 and 2', '2 wounds', 'locking', 'abort A:m-n, prepare 2:mn'],
  ['locked in 2 and 3', '1 grants', 'proposed', proposal('A:m-n', 'D:x-x')],
  ['locked in 2 and 3', '1 fails', 'failed', 'unlockLocal, abort A:m-n, abort D:x-x, retry 1'],
  ['lacking one key', '2 grants the rest', 'proposed', proposal('B:m-m', 'C:n-n', 'D:x-x')],
  ['lacking one key', '2 refuses', 'failed', 'unlockLocal, abort B:m-m, abort D:x-x, retry 2'],
  ['lacking one key', '2 wounds', 'locking', 'abort B:m-m'],
  ['wounded in 1', '3 grants', 'locking', ''],
  ['wounded in 2', '3 grants', 'locking', ''],
  ['wounded during a prepare', '2 grants the rest', 'locking', 'abort C:n-n, prepare 2:mn'],
  ['wounded during a prepare', '2 refuses', 'locking', 'prepare 2:mn'],
  ['waiting', '2 grants a collection', 'locking', 'fetch'],
  ['fetching', '2 sends some pages', 'locking', 'fetch'],
  ['fetching', '2 sends too many pages', 'locking', 'prepare 2:n'],
  ['fetching', '2 sends the last pages', 'locking', 'prepare 2:n'],
  ['fetching', '2 refuses pages', 'failed', 'unlockLocal, abort B:m-m, retry 2'],
  ['wounded during a fetch', '2 sends some pages', 'locking', 'prepare 2:mn'],
  ['failed', '2 sends some pages', 'failed', ''],
  ['proposed', '2 wounds', 'proposed', ''],
  ['proposed', '1 fails', 'proposed', ''],
  ['failed', 'next', 'failed', ''],
  ['failed', '1 grants', 'failed', ''],
  ['failed', '2 grants one key', 'failed', 'abort B:m-m'],
  ['failed', '2 refuses', 'failed', ''],
  ['failed', '1 fails', 'failed', ''],
];

for (const [state, event, next, effects] of ATTEMPT_TABLE)
  test(`an attempt that is ${state} is ${next} after "${event}"`, () => {
    const attempt = attemptIn(state);
    assert.deepEqual([effectsOf(attempt, event), attempt.state], [effects, next]);
  });

test('a shard that refuses at once leaves no further shard to request', () => {
  assert.equal(attemptIn('waiting in 1 and 2').hasUnrequestedShard, true);
  assert.equal(attemptIn('refused at once by 2').hasUnrequestedShard, false);
});

test('an attempt without keys is proposed at once', () => {
  assert.equal(effectsOf(new LockAttempt(1, new Map()), 'next'), 'forgetResolved, execute, unlockLocal');
});

test('an abort is refused only while the attempt holds the lock', () => {
  assert.equal(attemptIn('locked in 1 and 2').requestAbort(lockName('A')), false);
  for (const state of ['waiting', 'wounded in 2', 'proposed', 'failed'] as const)
    assert.equal(attemptIn(state).requestAbort(lockName('A')), true, state);
});

test('a read set that arrives after its abort fails the attempt', () => {
  const attempt = attemptIn('lacking one key');
  attempt.requestAbort(lockName('C'));
  assert.equal(effectsOf(attempt, '2 grants the rest'), 'unlockLocal, abort B:m-m, abort D:x-x, retry 2');
});

const LOCK = { name: lockName('A'), coordinator: 1, firstKey: 'm', lastKey: 'p' };
const shardEnd = (key: string): StepResult => ({ type: 'resolved', shardEnd: key });
const chunkOf = (chunksLeft: number) => ({
  chunk: { ...emptyWriteSet(LOCK.name), isLast: chunksLeft === 0 },
  highestRevision: 7,
});
const decided = (chunksLeft: number): StepResult => ({ type: 'writeSetChunk', ...chunkOf(chunksLeft) });
const resolving = (key: string, chunksLeft: number, chunkIndex = 0): Resolution => ({
  state: 'resolving',
  chunkIndex,
  ...chunkOf(chunksLeft),
  key,
});

const RESOLUTION_TABLE: [event: string, Resolution, StepResult, next: Resolution][] = [
  ['the first chunk', RESOLUTION_START, decided(1), resolving('m', 1)],
  ['a later chunk', { state: 'deciding', chunkIndex: 1 }, decided(0), resolving('m', 0, 1)],
  ['a refusal', RESOLUTION_START, 'refused', { state: 'failed' }],
  ['the result of another step', RESOLUTION_START, shardEnd(''), { state: 'failed' }],
  ['a shard that ends after the lock', resolving('m', 0), shardEnd('q'), { state: 'resolved' }],
  ['an unbounded shard', resolving('m', 0), shardEnd(''), { state: 'resolved' }],
  ['a split at the last key', resolving('m', 1), shardEnd('p'), resolving('p', 1)],
  ['a chunk that is not the last', resolving('p', 1), shardEnd(''), { state: 'deciding', chunkIndex: 1 }],
  ['a timeout', resolving('m', 0), 'unknown', { state: 'failed' }],
  ['the delivery of an abort', abortResolution(LOCK), shardEnd(''), { state: 'resolved' }],
];

for (const [event, current, result, next] of RESOLUTION_TABLE)
  test(`a resolution that is ${current.state} is ${next.state} after ${event}`, () => {
    assert.ok(current.state === 'deciding' || current.state === 'resolving');
    assert.deepEqual(advanceResolution(LOCK, current, result), next);
  });
