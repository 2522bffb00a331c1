// Unit tests of token expiry while the nodes' clocks disagree, and of which user changes count as revocations.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { systemClock } from '../../../ts/base/clock.js';
import { EraftError } from '../../../ts/base/errors.js';
import { Accounts } from '../../../ts/kv/auth/accounts.js';
import { applyUserChange, mayRevokeAccess, type UserTable } from '../../../ts/kv/auth/user-table.js';
import { hashToken, NO_RIGHTS, type Rights } from '../../../ts/proto/users.js';

const TOKEN = { hash: hashToken('token'), createdAt: 0, expiresAt: 100 };
const TABLE: UserTable = {
  users: [{ name: 'ada', rights: { ...NO_RIGHTS, write: ['a/'] }, tokens: [TOKEN] }],
  changes: [],
};

test('the expiry of a token is noticed even if the clock had passed it before and was set back', () => {
  let unixMs = 200;
  const accounts = new Accounts(
    /* rootToken */ undefined,
    systemClock({ keepAlive: false }),
    () => unixMs,
    /* costBudget */ () => 0,
  );
  accounts.setUsers(TABLE.users);
  accounts.pollTokenExpiry();
  unixMs = 0;
  const identity = accounts.policy('redis', { user: '', secret: 'token' });
  assert.ok(identity !== undefined && !EraftError.is(identity));
  assert.equal(accounts.pollTokenExpiry(), false);
  unixMs = 100;
  assert.equal(accounts.pollTokenExpiry(), true, 'the expiry must be reported');
  assert.equal(identity.isStillValid?.(), false);
  assert.equal(accounts.pollTokenExpiry(), false, 'the expiry must be reported only once');
});

test('issuing a token removes another only if it has expired by the earliest clock, or is retired at once', () => {
  const expiryTimesAfterIssue = (earliest: number, options: { retireMs?: number } = {}): unknown => {
    const request = { type: 'issue', name: 'ada', change: '', hash: hashToken('new'), ttlMs: 5, ...options } as const;
    const [user] = applyUserChange(TABLE, request, { earliest, latest: 200 }).users;
    return user?.tokens.map(({ expiresAt }) => expiresAt);
  };
  // The old token expires at 100. The new one expires at 205, its TTL after the latest clock.
  assert.deepEqual(expiryTimesAfterIssue(99), [100, 205]);
  assert.deepEqual(expiryTimesAfterIssue(100), [205]);
  assert.deepEqual(expiryTimesAfterIssue(99, { retireMs: 0 }), [205]);
});

test('an update needs confirmation if it drops a right, or may repeat an update that did', () => {
  const needsConfirmation = (rights: Partial<Rights>): boolean =>
    mayRevokeAccess({ type: 'update', name: 'ada', rights }, TABLE);
  const revocations = [{ write: ['b/'] }, { write: ['a/'] }, { admin: false, limits: { watches: 1 } }];
  assert.deepEqual(revocations.map(needsConfirmation), [true, true, true]);
  const others = [{ write: ['a/', 'b/'] }, { monitor: true }, { limits: { watches: 1 } }];
  assert.deepEqual(others.map(needsConfirmation), [false, false, false]);
});
