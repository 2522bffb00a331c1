// The table of what a write pipeline does with a batch after a node has rejected it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { actionAfterRejection } from '../../../ts/client/writes/pipeline.js';

const GROUP = 1;
/**
 * An error's code and details, and the actions for a batch that is not in doubt, one in doubt, and one whose session
 * has expired. A batch is *in doubt* if an earlier copy of it may have reached the log.
 */
const CASES = [
  ['ERAFT_SEQUENCE_GAP', {}, 'resend-in-order', 'resend-in-order', 'resend-in-order'],
  ['ERAFT_WRONG_SHARD', {}, 'reroute', 'retry', 'reroute'],
  ['ERAFT_SESSION_EXPIRED', {}, 'end-session', 'end-session', 'end-session'],
  ['ERAFT_FORBIDDEN', {}, 'fail', 'end-session', 'end-session'],
  ['ERAFT_BATCH_TOO_LARGE', {}, 'fail', 'retry', 'end-session'],
  ['ERAFT_ABORTED', { outcome: 'unknown' }, 'retry', 'retry', 'end-session'],
  ['ERAFT_CLOSED', { outcome: 'not-applied' }, 'retry', 'retry', 'end-session'],
  ['ERAFT_TIMEOUT', { outcome: 'unknown' }, 'retry', 'retry', 'end-session'],
  ['ERAFT_KEY_LOCKED', {}, 'retry', 'retry', 'end-session'],
  ['ERAFT_UNAVAILABLE', { shard: GROUP }, 'retry', 'retry', 'end-session'],
  ['ERAFT_UNAVAILABLE', { shard: GROUP + 1 }, 'isolate-shard', 'isolate-shard', 'end-session'],
] as const;

for (const [code, details, usual, inDoubt, expired] of CASES)
  test(`${code} ${JSON.stringify(details)} leads to ${usual}, or to ${inDoubt} for a batch in doubt`, () => {
    const error = new EraftError(code, 'rejected', details);
    assert.equal(actionAfterRejection(error, GROUP, /* wasInDoubt */ false, /* isSessionExpired */ false), usual);
    assert.equal(actionAfterRejection(error, GROUP, /* wasInDoubt */ true, /* isSessionExpired */ false), inDoubt);
    assert.equal(actionAfterRejection(error, GROUP, /* wasInDoubt */ false, /* isSessionExpired */ true), expired);
  });
