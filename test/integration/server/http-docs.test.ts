// Checks that the status codes and limits in docs/reference/http.md match the code.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { ERRORS, EraftError, type ErrorCode } from '../../../ts/base/errors.js';
import { errorResponse } from '../../../ts/server/http/problem.js';
import { DEFAULT_SERVER_LIMITS } from '../../../ts/server/limits.js';

const httpDocs = readFileSync('docs/reference/http.md', 'utf8');

test('every error code maps to the HTTP status that docs/reference/http.md lists for it', () => {
  const documented = new Map<string, number>();
  for (const [, status, codes] of httpDocs.matchAll(/^\| (\d{3}) \| (.*) \|$/gm)) {
    for (const [, code] of (codes ?? '').matchAll(/`(ERAFT_[A-Z_]+)`/g)) {
      assert.ok(code !== undefined && !documented.has(code), `${code} is listed more than once`);
      documented.set(code, Number(status));
    }
  }
  for (const code of Object.keys(ERRORS) as ErrorCode[]) {
    assert.equal(documented.get(code) ?? 500, errorResponse(new EraftError(code, 'x')).status, code);
  }
});

test('an error body has code, outcome and retryable; an unknown outcome is retryable only with an Idempotency-Key', () => {
  const errorBody = (hasIdempotencyKey: boolean): Record<string, unknown> => {
    const error = new EraftError('ERAFT_OUTCOME_UNKNOWN', 'lost', { leader: { id: 2, address: 'a:1' } });
    return JSON.parse(String(errorResponse(error, hasIdempotencyKey).body));
  };
  const leader = { id: 2, address: 'a:1' };
  const expected = { code: 'ERAFT_OUTCOME_UNKNOWN', message: 'lost', outcome: 'unknown', retryable: false, leader };
  assert.deepEqual(errorBody(false), expected);
  assert.deepEqual(errorBody(true), { ...expected, retryable: true });
  const unexpectedError = JSON.parse(String(errorResponse(new Error('a defect')).body));
  assert.deepEqual([unexpectedError.code, unexpectedError.outcome], ['ERAFT_FAILED', 'unknown']);
});

test('a final refusal of a write with an Idempotency-Key does not claim that no earlier attempt was applied', () => {
  for (const code of ['ERAFT_DATA_DAMAGED', 'ERAFT_UNAUTHENTICATED', 'ERAFT_FORBIDDEN'] as const) {
    const error = new EraftError(code, 'refused', { outcome: 'not-applied' });
    const outcomes = [false, true].map((hasKey) => JSON.parse(String(errorResponse(error, hasKey).body)).outcome);
    assert.deepEqual(outcomes, ['not-applied', 'unknown'], code);
  }
});

test("docs/reference/http.md states the server's default limits", () => {
  const formatNumber = (value: number): string => value.toLocaleString('en-US');
  assert.ok(httpDocs.includes(`${formatNumber(DEFAULT_SERVER_LIMITS.httpDownloadsMax)} scans`));
  assert.ok(httpDocs.includes(`${formatNumber(DEFAULT_SERVER_LIMITS.connectionsMax)} WebSocket connections`));
});
