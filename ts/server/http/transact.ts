// POST /v1/transact: applies several operations atomically if all conditions hold.

import type { Bytes } from '../../base/bytes.js';
import { LIMITS } from '../../base/limits.js';
import type { Condition, Operation } from '../../client/key-value.js';
import { demandPlace, type Exchange, timeoutOf, writerOf } from './exchange.js';
import { type Answer, json } from './problem.js';
import { badRequest, bytesOfJson, Query } from './text.js';
import { conditionFailed, type Write } from './writes.js';

export async function transact(exchange: Exchange): Promise<Answer> {
  const query = new Query(exchange.request.query, ['timeout']);
  if (exchange.request.header('if-match') !== '' || exchange.request.header('if-none-match') !== '')
    throw badRequest('If-Match and If-None-Match are supported only with GET, PUT and DELETE; put the conditions of a transaction in "when"');
  const writer = writerOf(exchange);
  const write = parseTransaction(exchange.body);
  // checks only the first key's shard
  for (const operation of write.operations.slice(0, 1)) demandPlace(exchange, keyOf(operation));
  const outcome = await writer(write, { timeoutMs: timeoutOf(query), signal: exchange.signal });
  if (!outcome.ok) throw conditionFailed(409, outcome.failed);
  return json(200, { ok: true, revision: outcome.revision });
}

function keyOf(operation: Operation): Bytes {
  if ('put' in operation) return operation.put;
  if ('append' in operation) return operation.append;
  return 'delete' in operation ? operation.delete : operation.increment;
}

/** @throws ERAFT_BAD_REQUEST with the JSON path of the invalid field. */
export function parseTransaction(body: Uint8Array): Write {
  let value: unknown;
  try {
    value = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(body));
  } catch (error) {
    throw badRequest(`the body is not JSON: ${(error as Error).message}`);
  }
  const { ops, when = [] } = fields(value, 'the body', ['ops', 'when']);
  if (!Array.isArray(ops) || ops.length === 0) throw badRequest('ops must be a list with at least one operation');
  if (!Array.isArray(when)) throw badRequest('when must be a list of conditions');
  if (ops.length + when.length >= LIMITS.batchCommandsMax) throw badRequest(`too many operations and conditions: the limit is ${LIMITS.batchCommandsMax - 1} in total`);
  return { operations: ops.map(parseOperation), when: when.map(parseCondition) };
}

function parseOperation(value: unknown, index: number): Operation {
  const at = `ops[${index}]`;
  const op = fields(value, at, ['put', 'append', 'delete', 'increment', 'value', 'by', 'ttlMs']);
  const kinds = ['put', 'append', 'delete', 'increment'].filter((kind) => kind in op);
  const kind = kinds[0];
  if (kind === undefined || kinds.length > 1) throw badRequest(`${at} must have exactly one of put, append, delete, increment`);
  const key = bytesOfJson(op[kind], `${at}.${kind}`);
  const takes = kind === 'increment' ? 'by' : kind === 'delete' ? undefined : 'value';
  for (const other of ['value', 'by']) {
    if (other in op && other !== takes) throw badRequest(`${at}: ${kind} does not accept ${other}`);
  }
  const expiry = 'ttlMs' in op ? { ttlMs: wholeNumber(op.ttlMs, `${at}.ttlMs`, 1) } : {};
  if ('ttlMs' in op && (kind === 'delete' || kind === 'append')) throw badRequest(`${at}: ${kind} does not accept ttlMs`);
  if (kind === 'delete') return { delete: key };
  if (kind === 'increment') return { increment: key, by: wholeNumber(op.by ?? 1, `${at}.by`), ...expiry };
  const bytes = bytesOfJson(op.value, `${at}.value`);
  return kind === 'put' ? { put: key, value: bytes, ...expiry } : { append: key, value: bytes };
}

function parseCondition(value: unknown, index: number): Condition {
  const at = `when[${index}]`;
  const condition = fields(value, at, ['key', 'revision', 'value', 'exists']);
  const key = bytesOfJson(condition.key, `${at}.key`);
  if (Object.keys(condition).length !== 2) throw badRequest(`${at} must have key, and one of revision, value, exists`);
  if ('revision' in condition) return { key, revision: wholeNumber(condition.revision, `${at}.revision`, 0) };
  if ('value' in condition) return { key, value: bytesOfJson(condition.value, `${at}.value`) };
  if (typeof condition.exists === 'boolean') return { key, exists: condition.exists };
  throw badRequest(`${at}.exists must be true or false`);
}

function wholeNumber(value: unknown, what: string, min = -Number.MAX_SAFE_INTEGER): number {
  if (typeof value === 'number' && Number.isSafeInteger(value) && value >= min) return value;
  throw badRequest(`${what} must be an integer from ${min} to ${Number.MAX_SAFE_INTEGER}`);
}

/** Returns the fields of a JSON object. @throws ERAFT_BAD_REQUEST if it is not an object or has an unknown field. */
function fields(value: unknown, what: string, known: readonly string[]): Record<string, unknown> {
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw badRequest(`${what} must be an object`);
  for (const name of Object.keys(value)) {
    if (!known.includes(name))
      throw badRequest(`${what}: unknown field ${JSON.stringify(name)}; allowed: ${known.join(', ')}`);
  }
  return { ...value };
}
