// Exactly-once writes over HTTP, with the Idempotency-Key header (draft-ietf-httpapi-idempotency-key-header). Such a
// write is one transaction in the log of the meta group, which stores its result in the idempotency table
// (native/core/src/store/apply/idempotency.rs). In a split store, the meta group coordinates it across the shards.
//
// SAFETY: a user's requests with the same Idempotency-Key are executed at most once, whichever nodes receive them.
// Claim:   within the retention time, at most one of them changes data, and each repeat gets its result.
// Why:     they all go to one group, whichever shards have their keys. A transaction takes effect at its position in
//          the coordinator's log, and the same command looks up and stores the key. This class keeps no state, so its
//          crash leaves nothing unfinished.
// Assumes: hashes do not collide. Only an administrator can send such a command directly (frame-permissions.ts).
// Tested:  test/integration/server/idempotency.test.ts; test/sim/scenarios/shards/idempotency.test.ts

import { createHash } from 'node:crypto';
import { type Bytes, NO_BYTES } from '../../base/bytes.js';
import { type Clock, systemClock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { abortError } from '../../client/call.js';
import type { Condition, KeyValue } from '../../client/key-value.js';
import { errorOf, operationResultsOf } from '../../client/writes/results.js';
import { conditionCommand, operationCommand } from '../../client/writes/transact-commands.js';
import type { Caller } from '../../kv/auth/access-control.js';
import { requestAsClient, retryLeaderChanges } from '../../kv/listener-request.js';
import { COMMAND, COMMAND_FLAG, createCommand, encodeCommands, operandOf } from '../../proto/command-batch.js';
import { FRAME, META_GROUP } from '../../proto/frame.js';
import { BATCH_STATUS, type CommandResult, decodeResultBatch, rejectionOf } from '../../proto/result-batch.js';
import type { ServerLimits } from '../limits.js';
import type { NodeFrameHandler, ServedNodeState } from '../node-interface.js';
import type { HttpContext } from './exchange.js';
import { badRequest } from './parse.js';
import { HttpProblem } from './problem.js';
import { type HttpFailedCondition, type HttpWrite, type HttpWriteResult, keyValueWriter } from './writes.js';

const HASH_BYTES = 16;

/** A header of 1 to 255 printable ASCII characters: either bare, or quoted as a string of RFC 8941. */
const IDEMPOTENCY_KEY_PATTERN = /^(?:[!#-~][ -~]{0,254}|"(?:[ !#-[\]-~]|\\["\\]){1,255}")$/;

/**
 * Returns the key without its quoting, or undefined if the header is empty.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function parseIdempotencyKey(header: string): string | undefined {
  if (header === '') return undefined;
  if (!IDEMPOTENCY_KEY_PATTERN.test(header))
    throw badRequest('Idempotency-Key must be 1 to 255 printable ASCII characters, optionally in quotes; use a UUID');
  return header.startsWith('"') ? JSON.parse(header) : header;
}

/** Selects `idempotentWriter` for a request with an Idempotency-Key, and otherwise writes through `kv`. */
export function writerSelector(kv: KeyValue, idempotentWriter: IdempotentWriter): HttpContext['selectWriter'] {
  const plainWriter = keyValueWriter(kv);
  return ({ request, caller }) => {
    const key = parseIdempotencyKey(request.header('idempotency-key'));
    if (key === undefined) return plainWriter;
    const idempotent = {
      user: caller.name,
      caller: caller.fairShare && caller,
      key,
      endpoint: `${request.method} ${request.path}`,
    };
    return (write, { timeoutMs, signal }) => idempotentWriter.write(idempotent, write, timeoutMs, signal);
  };
}

export interface IdempotentRequest {
  readonly user: string;
  /** Set for a restricted user, who then gets only a fair share of the node's memory for writes. */
  readonly caller?: Caller | undefined;
  readonly key: string;
  /** The method and the path. A repeat must have the same ones, and the same operations and conditions. */
  readonly endpoint: string;
}

interface Applied {
  readonly result: CommandResult;
  readonly revision: number;
}

type ShardedService = NodeFrameHandler & Pick<ServedNodeState, 'isSplit'>;
type TableLimits = Pick<ServerLimits, 'idempotencyRetentionMs' | 'idempotencyBytesMax'>;

export class IdempotentWriter {
  readonly #service: ShardedService;
  readonly #limits: TableLimits;
  readonly #clock: Clock;

  constructor(service: ShardedService, limits: TableLimits, clock = systemClock({ keepAlive: false })) {
    this.#service = service;
    this.#limits = limits;
    this.#clock = clock;
  }

  /**
   * Executes the write, or returns the result of its first execution. `signal` prevents further attempts.
   *
   * @throws EraftError ERAFT_OVERLOADED if the table is full, or any error of an ordinary write.
   * @throws HttpProblem IDEMPOTENCY_KEY_REUSED
   */
  async write(
    request: IdempotentRequest,
    write: HttpWrite,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<HttpWriteResult> {
    const deadline = this.#clock.now() + timeoutMs;
    const result = await retryLeaderChanges(this.#clock, deadline, () =>
      this.#execute(request, write, deadline, signal),
    );
    return decodeWriteResult(result, write);
  }

  /** Sends the write until the meta group has executed it. */
  async #execute(
    request: IdempotentRequest,
    write: HttpWrite,
    deadline: number,
    signal?: AbortSignal,
  ): Promise<Applied> {
    let { isSplit } = this.#service;
    do {
      if (signal?.aborted) throw abortError(signal, 'not-applied');
      const frame = encodeTransaction(request, write, this.#limits, isSplit ? COMMAND_FLAG.crossShard : 0);
      const message = { frame, kind: FRAME.write, group: META_GROUP, timeoutMs: deadline - this.#clock.now() };
      const batch = await requestAsClient(this.#service, message, FRAME.writeReply, decodeResultBatch, request.caller);
      throwIfKeyRejected(batch.status, this.#limits);
      const [result] = batch.results;
      if (batch.status === BATCH_STATUS.applied && result !== undefined && rejectionOf(result) !== 'retryLater')
        return { result, revision: batch.firstRevision };
      // The store has split, although this node did not know it yet.
      isSplit ||= batch.status === BATCH_STATUS.wrongShard;
    } while (this.#clock.now() < deadline);
    throw new EraftError(
      'ERAFT_UNAVAILABLE',
      'other writes delayed this one until its timeout; retry with the same key',
    );
  }
}

function throwIfKeyRejected(batchStatus: number, { idempotencyBytesMax, idempotencyRetentionMs }: TableLimits): void {
  if (batchStatus === BATCH_STATUS.idempotencyKeyReused) {
    const message = 'this Idempotency-Key was used for a different request, so nothing was written; use a new key';
    throw new HttpProblem(422, 'IDEMPOTENCY_KEY_REUSED', 'not-applied', message);
  }
  if (batchStatus === BATCH_STATUS.idempotencyTableFull)
    throw new EraftError(
      'ERAFT_OVERLOADED',
      `this user's share of the Idempotency-Key table is full; retry when older keys have expired (after ${idempotencyRetentionMs} ms), or raise idempotencyBytesMax (${idempotencyBytesMax})`,
    );
}

/** Encodes a transact command whose value is `| user hash | key hash | request hash | size of the table u64 |`. */
function encodeTransaction(request: IdempotentRequest, write: HttpWrite, limits: TableLimits, flags: number): Buffer {
  const parts = [
    ...write.when.map((each) => conditionCommand(each)),
    ...write.operations.map((each) => operationCommand(each)),
  ];
  const content = parts.flatMap((part) => [`${part.kind} ${part.flags} ${operandOf(part) ?? 0}`, part.key, part.value]);
  const hashes = [[request.user], [request.key], [request.endpoint, ...content]].map(hashOf);
  const sizeOffset = hashes.length * HASH_BYTES;
  const value = Buffer.concat(hashes, sizeOffset + BigUint64Array.BYTES_PER_ELEMENT);
  value.writeBigUInt64LE(BigInt(limits.idempotencyBytesMax), sizeOffset);
  const transact = createCommand(
    COMMAND.transact,
    NO_BYTES,
    value,
    { retentionMs: limits.idempotencyRetentionMs },
    flags,
  );
  return encodeCommands(META_GROUP, [{ ...transact, parts: parts.length }, ...parts]);
}

function hashOf(fields: readonly Bytes[]): Buffer {
  const hash = createHash('sha256');
  for (const field of fields) hash.update(`${Buffer.byteLength(field)}:`).update(field);
  return hash.digest().subarray(0, HASH_BYTES);
}

function decodeWriteResult({ result, revision }: Applied, write: HttpWrite): HttpWriteResult {
  if (result.type === 'conditionsFailed') {
    const failed = result.failed.map(({ index, current }): HttpFailedCondition => {
      if (current === undefined) return { index, current };
      const { value, revision, ttlMs, collection } = current;
      return { index, current: { key: keyOf(write.when[index]), value, revision, ttlMs, collection } };
    });
    return { ok: false, failed };
  }
  if (result.type !== 'committed') throw errorOf(result, 'transaction');
  const kinds = write.operations.map((operation) => operationCommand(operation).kind);
  const results = operationResultsOf(kinds, result.operations);
  if (write.returnsResults) return { ok: true, revision, results };
  // Like `keyValueWriter`, report the new length of a single append, and the new value of a single increment.
  const [first] = results;
  const isSingle = results.length === 1 && write.when.length === 0 && kinds[0] !== COMMAND.delete;
  return { ok: true, revision, ...(isSingle && first) };
}

function keyOf(condition: Condition | undefined): Uint8Array {
  const key = condition !== undefined && 'key' in condition ? condition.key : NO_BYTES;
  return typeof key === 'string' ? Buffer.from(key) : key;
}
