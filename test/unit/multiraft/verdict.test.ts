// The verdict of a consistency check. A *marked* member is one that the verdict lists as diverged.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkAgeMs, nextVerdict } from '../../../ts/multiraft/consistency/verdict.js';
import { NO_VERDICT, type Verdict } from '../../../ts/proto/consistency.js';
import { decodeGroupConf, encodeGroupConf, initialConf } from '../../../ts/proto/group-conf.js';
import { RaftConfiguration } from '../../../ts/raft/configuration.js';

const DISPUTE = { isDisputed: true, disputants: [1, 2, 3] };

/** Each character of `digests` is the digest of one member, and `-` is a missing one. Members 1 to 3 are the voters. */
function verdictAfter(digests: string, previous: Partial<Verdict> = {}): Verdict {
  return nextVerdict(
    { ...NO_VERDICT, ...previous },
    {
      digests: new Map([...digests].map((digest, i) => [i + 1, digest === '-' ? undefined : digest])),
      conf: new RaftConfiguration({ voters: [1, 2, 3], outgoing: [], learners: [4, 5] }),
      startedAtMs: 7,
    },
  );
}

test('members that disagree with a quorum are marked, and learners do not count towards one', () => {
  assert.deepEqual(verdictAfter('baa'), { checkedAtMs: 7, diverged: [1], isDisputed: false });
  assert.deepEqual(verdictAfter('aabbb'), { checkedAtMs: 7, diverged: [3, 4, 5], isDisputed: false });
  assert.deepEqual(verdictAfter('abcaa'), { checkedAtMs: 7, diverged: [], ...DISPUTE });
});

test('a missing digest is neither a mismatch nor an agreement, and leaves the check incomplete', () => {
  assert.deepEqual(verdictAfter('aa-'), NO_VERDICT);
  assert.deepEqual(verdictAfter('a--'), NO_VERDICT);
  assert.deepEqual(verdictAfter('aa-', { diverged: [3] }).diverged, [3]);
  assert.deepEqual(verdictAfter('ab-'), { ...NO_VERDICT, ...DISPUTE });
  assert.equal(verdictAfter('aa-', { isDisputed: true }).isDisputed, true);
});

test('a marked member disputes nothing, and is cleared once it agrees with a quorum', () => {
  assert.deepEqual(verdictAfter('a-b', { diverged: [3] }), { ...NO_VERDICT, diverged: [3] });
  assert.deepEqual(verdictAfter('aaa', { diverged: [3], isDisputed: true }), { ...NO_VERDICT, checkedAtMs: 7 });
});

test('marked members count towards a quorum only if all unmarked members agree with them', () => {
  assert.deepEqual(verdictAfter('abb', { diverged: [2, 3] }), { checkedAtMs: 7, diverged: [2, 3], isDisputed: false });
  assert.deepEqual(verdictAfter('abb', { diverged: [3] }), { checkedAtMs: 7, diverged: [3], ...DISPUTE });
  assert.deepEqual(verdictAfter('-bb', { diverged: [3] }).diverged, [3]);
  assert.deepEqual(verdictAfter('-bb', { diverged: [2, 3] }).diverged, [2, 3]);
  assert.deepEqual(verdictAfter('aab', { diverged: [2, 3] }).diverged, [3]);
});

test('a voter that was added during a dispute counts towards a quorum only if all members agree', () => {
  const dispute = { isDisputed: true, disputants: [1, 2] };
  assert.deepEqual(verdictAfter('aba', dispute), { checkedAtMs: 7, diverged: [], ...dispute });
  assert.deepEqual(verdictAfter('a-a', dispute), { ...NO_VERDICT, ...dispute });
  assert.deepEqual(verdictAfter('aab', dispute), { checkedAtMs: 7, diverged: [3], isDisputed: false });
  assert.deepEqual(verdictAfter('aaa', { ...dispute, disputants: [] }), { ...NO_VERDICT, checkedAtMs: 7 });
});

test('a check that was recorded by a clock far ahead does not postpone the next one', () => {
  assert.equal(checkAgeMs({ ...NO_VERDICT, checkedAtMs: 1_000 }, 100), 900);
  assert.equal(checkAgeMs(undefined, 100), Number.POSITIVE_INFINITY);
});

test('a configuration stores only its members in a verdict', () => {
  const conf = {
    ...initialConf([1, 2, 3]),
    verdict: { checkedAtMs: 2 ** 41, diverged: [3, 9], isDisputed: true, disputants: [1, 9] },
  };
  assert.deepEqual(decodeGroupConf(encodeGroupConf(conf)).verdict, { ...conf.verdict, diverged: [3], disputants: [1] });
});
