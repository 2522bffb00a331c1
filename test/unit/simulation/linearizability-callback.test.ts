// Tests the history checker on callback transactions, and on the results of a `transact`'s operations. Each case is a
// pair of histories that differ in one detail. history-builders.ts explains the notation.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { by, type EntryText, notApplied, parseEntry } from '../../simulation/history-builders.js';
import { asAtomicOperation, type CallbackStep, IllegalReadError } from '../../simulation/linearizability/callback.js';
import {
  checkHistory,
  explain,
  type History,
  HistoryRecorder,
  type Operation,
  parseHistory,
} from '../../simulation/linearizability/index.js';
import { checkShardedHistory } from '../../simulation/linearizability/shards.js';
import type { KeyRange } from '../../simulation/linearizability/tasks.js';

const KEYS = ['a', 'b', 'c'];

const read = (key: string, text: EntryText): CallbackStep => ({ read: key, found: parseEntry(text) });
const put = (key: string, value: string) => ({ put: key, value });

function scan(entries: Record<string, string>, range: Partial<KeyRange> = {}, exitedEarly = false): CallbackStep {
  const found = Object.entries(entries).map(([key, text]) => ({ ...parseEntry(text), key }));
  return { scan: { first: '', end: '', ...range }, found, exitedEarly };
}

/** Builds a transaction that lasts from time 10 to 20. */
function transaction(steps: readonly CallbackStep[], ending?: 'threw' | 'unknown'): Operation {
  const { input, output } = asAtomicOperation({ steps, threw: ending === 'threw' }, KEYS);
  const operation = { client: 9, call: 10, return: 20, input, outcome: output };
  return ending === 'unknown' ? { ...operation, return: Number.POSITIVE_INFINITY, outcome: 'unknown' } : operation;
}

const PUT_B = by(1, 0, 1).put('b', '1', { revision: 1 });
const CONCURRENT_PUT_AB = by(1, 12, 13).transact([], [put('a', '2'), put('b', '2')], { revision: 2 });
const afterwards = by(2, 30, 31);

/** A concurrent transaction inserts `key`. It has not seen the write of the scanning one, so it must come first. */
function phantom(scanStep: CallbackStep, key: string): History {
  return [PUT_B, transaction([scanStep, put('b', '2')]), transaction([read('b', '1'), put(key, '3')])];
}

const ANOMALIES: Readonly<Record<string, (isLegal: boolean) => History>> = {
  'a lost update': (isLegal) => [
    PUT_B,
    transaction([read('b', '1@1'), put('b', '2')]),
    transaction([read('b', isLegal ? '2' : '1'), put('b', '3')]),
  ],
  'write skew over two keys': (isLegal) => [
    transaction([read('a', null), put('b', '1')]),
    transaction([read('b', isLegal ? '' : null), put('a', '2')]),
  ],
  'write skew over an empty range': (isLegal) => [
    transaction([scan({}), put('a', '1')]),
    transaction([scan(isLegal ? { a: '1' } : {}), put('c', '2')]),
  ],
  'a phantom before the limit of a scan': (isLegal) => phantom(scan({ b: '1' }, { limit: 1 }), isLegal ? 'c' : 'a'),
  'a phantom in a scan that ends below its limit': (isLegal) =>
    phantom(scan({ b: '1' }, { limit: isLegal ? 1 : 2 }), 'c'),
  'a phantom in a reverse scan': (isLegal) =>
    phantom(scan({ b: '1' }, { limit: 1, reverse: true }), isLegal ? 'a' : 'c'),
  'a phantom before an early exit': (isLegal) =>
    phantom(scan({ b: '1' }, {}, /* exitedEarly */ true), isLegal ? 'c' : 'a'),
  'a stale read': (isLegal) => [PUT_B, transaction([read('b', isLegal ? '1' : null), put('a', '2')])],
  'a read that does not repeat': (isLegal) => [
    CONCURRENT_PUT_AB,
    transaction([read('a', isLegal ? '2' : null), read('a', '2')]),
  ],
  'read skew in a read-only transaction': (isLegal) => [
    CONCURRENT_PUT_AB,
    transaction([read('a', isLegal ? '2' : null), read('b', '2')]),
  ],
  'an exception after inconsistent reads': (isLegal) => [
    CONCURRENT_PUT_AB,
    transaction([read('a', isLegal ? '2' : null), put('c', '3'), read('b', '2')], 'threw'),
  ],
  'a write of a callback that threw': (isLegal) => [
    transaction([put('a', '1')], 'threw'),
    afterwards.get('a', isLegal ? null : '1'),
  ],
  'a write of a transaction that reported a conflict': (isLegal) => [
    notApplied(transaction([put('a', '1')]), 20),
    afterwards.get('a', isLegal ? null : '1'),
  ],
  'a transaction that took effect twice': (isLegal) => [
    transaction([{ increment: 'a', by: 2 }], 'unknown'),
    afterwards.get('a', isLegal ? '2' : '4'),
  ],
  'an unknown outcome that took effect despite a conflict': (isLegal) => [
    PUT_B,
    transaction([scan({}), put('a', '2')], 'unknown'),
    afterwards.get('a', isLegal ? null : '2'),
  ],
  'a read after an increment that ignores the stored number': (isLegal) => [
    PUT_B,
    transaction([{ increment: 'b', by: 2 }, read('b', isLegal ? '3' : '2')]),
  ],
  'a wrong sum in the results': (isLegal) => [
    PUT_B,
    afterwards.transact([], [put('a', '5'), { increment: 'b', by: 2 }], { results: [{}, { value: isLegal ? 3 : 2 }] }),
  ],
  'a wrong length in the results': (isLegal) => [
    by(1, 0).append('a', '1;'),
    afterwards.transact([], [{ append: 'a', value: '2;' }], { results: [{ length: isLegal ? 4 : 3 }] }),
  ],
  'a key that is deleted twice in the results': (isLegal) => [
    by(1, 0).put('a', '1'),
    afterwards.transact([], [{ delete: 'a' }, { delete: 'a' }], {
      results: [{ deleted: true }, { deleted: !isLegal }],
    }),
  ],
  'a missing result': (isLegal) => [afterwards.transact([], [put('a', '1')], { results: isLegal ? [{}] : [] })],
};

for (const [name, historyOf] of Object.entries(ANOMALIES)) {
  test(`the checker rejects ${name}, and accepts the corrected history`, () => {
    for (const check of [checkHistory, checkShardedHistory]) {
      const [legal, illegal] = [check(historyOf(true)), check(historyOf(false))];
      assert.ok(legal.ok, explain(legal));
      assert.equal(!illegal.ok && illegal.kind, 'illegal');
    }
  });
}

test('reads of its own writes do not constrain a transaction', () => {
  const steps = [put('a', '1'), { increment: 'a', by: 1 }, { delete: 'b' }, read('a', ''), scan({ a: '2' })];
  assert.ok(checkHistory([PUT_B, transaction(steps)]).ok);
});

test("a read that contradicts the callback's writes or the scan's options is rejected", () => {
  for (const steps of [
    [put('a', '1'), read('a', '2')],
    [put('a', '1'), scan({})],
    [{ delete: 'a' }, read('a', '')],
    [{ increment: 'a', by: 1 }, read('a', null)],
    [scan({ a: '1', b: '1' }, { reverse: true })],
    [scan({ a: '1', b: '1' }, { limit: 1 })],
    [scan({ b: '1' }, { end: 'b' })],
  ])
    assert.throws(() => transaction(steps), IllegalReadError);
});

test('an amended request is read back from the history file', () => {
  const lines: string[] = [];
  const recorder = new HistoryRecorder((line) => lines.push(line));
  const { input } = transaction([put('a', '1')]);
  recorder.amend(recorder.call(1, { op: 'get', keys: [] }, 0), input);
  assert.deepEqual(parseHistory(lines.join(''))[0]?.input, input);
});
