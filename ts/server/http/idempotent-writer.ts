// Exactly-once writes over HTTP. The Idempotency-Key header names a client session (Raft thesis, §6.3) and a sequence
// number in it. A session is stored in the Raft group of one shard. The default is the meta group, which stores the
// cluster's metadata, and also all client keys until the first split. The KeyValue client cannot write under a given
// session, so this file encodes the binary protocol's write frames itself. Each frame holds one batch of commands.
//
// SAFETY: requests with the same Idempotency-Key are executed at most once, whichever nodes receive them.
// Claim:   of all requests for number n of session s, at most one changes data, even across crashes and leader changes.
// Why:     the session table is replicated state. Batch n of session s is applied only if n follows the session's last
//          sequence number, and a repeated batch gets its result from the table. This class keeps no such state.
// Assumes: a session stays in the group that opened it, which the header names. A session's id is the revision (the
//          shard's write counter) at which it was opened. Ids are thus never reused, and an unknown session has
//          expired. Sequence numbers have no gaps. The secret in the header keeps other clients out of the session
//          (native/core/src/store/apply/sessions.rs).
// Tested:  test/server/idempotency.test.ts (duplicates sent concurrently, after a restart, and to another node).

import { type Clock, type Random, systemClock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { KiB, UINT32_MAX } from '../../base/limits.js';
import type { KeyCondition } from '../../client/key-value.js';
import { transactCommand } from '../../client/options.js';
import { conditionCommand, operationCommand } from '../../client/writes/transact-commands.js';
import { isUnassignedGroup } from '../../kv/admin/system-keys.js';
import { requestAsClient, retryLeaderChanges } from '../../kv/internal-client.js';
import {
  allocateWriteFrame,
  COMMAND_FLAG,
  CommandBuffer,
  encodeRegisterFrame,
  generateSessionSecret,
  type SessionCredentials,
  stampSession,
  WRITE_FRAME_HEADERS_OFFSET,
  writeFrameDataOffset,
} from '../../proto/command-batch.js';
import { FRAME, META_GROUP } from '../../proto/frame.js';
import { BATCH_STATUS, COMMAND_STATUS, ResultReader } from '../../proto/result-batch.js';
import { type ShardMap, shardIndexOf } from '../../proto/shard-map.js';
import type { FrameHandler } from '../node-interface.js';
import { badRequest } from './parse.js';
import { HttpProblem } from './problem.js';
import type { FailedCondition, HttpWrite, HttpWriteResult } from './writes.js';

/** The number of most recent writes whose results a session retains. */
const RESULTS_RETAINED = 16;
const EMPTY = new Uint8Array(0);
/** The size limit of the Idempotency-Key header. */
const HEADER_BYTES_MAX = 1 * KiB;
const SESSION_EXPIRED_MESSAGE =
  'the session of this Idempotency-Key has expired, so it is unknown whether the write was executed';

export interface IdempotencyKey {
  readonly group: number;
  readonly session: SessionCredentials;
  readonly sequence: number;
}

/**
 * Parses a header of the form `[group.]id-secret-sequence`. Returns undefined if the header is empty.
 *
 * @throws ERAFT_BAD_REQUEST if the header has another form.
 */
export function parseIdempotencyKey(header: string): IdempotencyKey | undefined {
  if (header === '') return undefined;
  const match =
    header.length <= HEADER_BYTES_MAX
      ? /^"?(?:(\d{1,10})\.)?(\d{1,16})-([0-9a-f]{16})-(\d{1,16})"?$/.exec(header.trim())
      : null;
  const group = Number(match?.[1] ?? META_GROUP);
  const id = Number(match?.[2] ?? Number.NaN);
  const secret = Buffer.from(match?.[3] ?? '', 'hex');
  const sequence = Number(match?.[4] ?? Number.NaN);
  const areIdAndSequenceValid = [id, sequence].every((number) => Number.isSafeInteger(number) && number > 0);
  // An all-zero secret means "no session" in the binary protocol, so it is rejected.
  if (areIdAndSequenceValid && group > 0 && group <= UINT32_MAX && secret.some(Boolean))
    return { group, session: { id, secret }, sequence };
  throw badRequest(
    'Idempotency-Key must be <session>-<number>, with a session from POST /v1/sessions and the numbers 1, 2, 3, ... ' +
      'for its writes. Arbitrary keys are not supported, because they could not be deduplicated after a failover',
  );
}

type ShardedService = FrameHandler & { readonly shardMap: ShardMap };

export class IdempotentWriter {
  readonly #service: ShardedService;
  readonly #random: Random | undefined;
  readonly #clock: Clock;
  /** Groups are never deleted, so each needs to be found in the shard map only once. */
  readonly #knownGroups = new Set([META_GROUP]);

  /** `random` generates the session secrets. Tests replace it and `clock` to run deterministically. */
  constructor(service: ShardedService, random?: Random, clock = systemClock({ keepAlive: false })) {
    this.#clock = clock;
    this.#service = service;
    this.#random = random;
  }

  /**
   * Opens a session in the shard that contains `key`, or in the first shard if `key` is undefined. Writes to other
   * shards also work, but take longer.
   *
   * @returns The session's name, `[group.]id-secret`, without the group for the meta group. The first Idempotency-Key
   *   is `<name>-1`.
   */
  async register(key: Uint8Array | undefined, timeoutMs: number): Promise<string> {
    // If a split leaves the group without client keys in the meantime, the second attempt sees the new shard map.
    for (let attempt = 1; attempt <= 2; attempt++) {
      const { shardMap } = this.#service;
      const group = shardMap.shards[shardIndexOf(shardMap, key ?? EMPTY)]?.group ?? META_GROUP;
      const secret = generateSessionSecret(this.#random);
      const frame = encodeRegisterFrame(secret);
      const deadline = this.#clock.now() + timeoutMs;
      // A session that is opened twice only leaves an unused one behind.
      const result = await retryLeaderChanges(this.#clock, deadline, () => this.#sendWrite(frame, group, deadline));
      if (result.status === BATCH_STATUS.wrongShard) continue;
      const name = `${result.firstRevision}-${Buffer.from(secret).toString('hex')}`;
      return group === META_GROUP ? name : `${group}.${name}`;
    }
    throw new EraftError('ERAFT_UNAVAILABLE', 'the shard of this session is being split; retry');
  }

  /**
   * Executes the write as number `idempotencyKey.sequence` of its session. If it was already executed, returns the
   * original result.
   *
   * @throws EraftError ERAFT_SESSION_EXPIRED, ERAFT_SEQUENCE_GAP, or any error of an ordinary write.
   * @throws HttpProblem RESULT_FORGOTTEN if the original result is no longer retained; SESSION_FOREIGN if the secret is
   *   wrong.
   */
  async write(idempotencyKey: IdempotencyKey, write: HttpWrite, timeoutMs: number): Promise<HttpWriteResult> {
    const { group } = idempotencyKey;
    const deadline = this.#clock.now() + timeoutMs;
    // Groups are never deleted, so a session whose group does not exist must predate a restore or a recovery. The
    // check leaves time for the write, which does not need the meta group.
    if (!this.#isKnownGroup(group) && (await isUnassignedGroup(this.#service, group, timeoutMs / 4)))
      throw new EraftError('ERAFT_SESSION_EXPIRED', SESSION_EXPIRED_MESSAGE);
    try {
      const result = await retryLeaderChanges(this.#clock, deadline, () =>
        this.#execute(idempotencyKey, write, deadline),
      );
      return decodeWriteResult(result, write);
    } catch (error) {
      if (!EraftError.is(error) || error.code !== 'ERAFT_UNAVAILABLE' || this.#isKnownGroup(group)) throw error;
      // No such group has appeared for the whole timeout. Its id may belong to a split that never happened.
      throw new EraftError('ERAFT_SESSION_EXPIRED', SESSION_EXPIRED_MESSAGE);
    }
  }

  #isKnownGroup(group: number): boolean {
    if (!this.#knownGroups.has(group))
      for (const shard of this.#service.shardMap.shards) this.#knownGroups.add(shard.group);
    return this.#knownGroups.has(group);
  }

  /**
   * Sends the write to the session's group. If that group does not own all of the write's keys (`wrongShard`), or
   * another transaction has locked some (`blocked`), sends it again as a cross-shard transaction, which the same group
   * coordinates. If that transaction cannot lock the keys of some shard, it fails with an error whose `shard` field is
   * set, and is retried until the deadline.
   */
  async #execute(key: IdempotencyKey, write: HttpWrite, deadline: number): Promise<ResultReader> {
    for (let flags = 0; ; flags = COMMAND_FLAG.crossShard) {
      const frame = encodeWriteFrame(write, flags);
      // The last argument lets the session discard its stored results up to that sequence number.
      stampSession(frame, key.session, key.sequence, Math.max(0, key.sequence - RESULTS_RETAINED));
      try {
        const result = await this.#sendWrite(frame, key.group, deadline);
        if (result.status !== BATCH_STATUS.wrongShard && result.status !== BATCH_STATUS.blocked) return result;
        if (this.#clock.now() >= deadline || (flags !== 0 && result.status === BATCH_STATUS.wrongShard))
          throw new EraftError(
            'ERAFT_UNAVAILABLE',
            'the keys are temporarily locked or moving to another shard; retry',
          );
      } catch (error) {
        if (!EraftError.is(error) || error.shard === undefined || this.#clock.now() >= deadline) throw error;
      }
    }
  }

  #sendWrite(frame: Buffer, group: number, deadline: number): Promise<ResultReader> {
    const timeoutMs = deadline - this.#clock.now();
    const request = { frame, kind: FRAME.write, group, timeoutMs };
    return requestAsClient(this.#service, request, FRAME.writeReply, (body) => new ResultReader(body));
  }
}

/** The encoding is deterministic, so a retried write produces identical bytes. */
function encodeWriteFrame({ operations, when }: HttpWrite, flags: number): Buffer {
  const commands = new CommandBuffer();
  const list = [...when.map((each) => conditionCommand(each)), ...operations.map((each) => operationCommand(each))];
  // Several commands become the sub-commands of one transaction command. The first command carries the flags.
  if (list.length > 1) list.unshift(transactCommand(list.length));
  for (const [i, { kind, parts, key, value, number }] of list.entries())
    commands.add(kind, i === 0 ? flags : 0, parts, key, value, number);
  const headerCount = commands.headerCount;
  const frame = allocateWriteFrame(headerCount, commands.dataBytes);
  commands.copyHeaders(frame, WRITE_FRAME_HEADERS_OFFSET, 0, headerCount);
  commands.copyData(frame, writeFrameDataOffset(headerCount), 0, commands.dataBytes);
  return frame;
}

function decodeWriteResult(result: ResultReader, write: HttpWrite): HttpWriteResult {
  if (result.status === BATCH_STATUS.sessionUnknown) {
    throw new EraftError('ERAFT_SESSION_EXPIRED', SESSION_EXPIRED_MESSAGE);
  }
  if (result.status === BATCH_STATUS.wrongSecret) {
    const message =
      'this Idempotency-Key belongs to the session of another client, and nothing was written; open your own session with POST /v1/sessions';
    throw new HttpProblem(403, 'SESSION_FOREIGN', 'not-applied', message);
  }
  if (result.status === BATCH_STATUS.sequenceGap) {
    const message = `this Idempotency-Key skips a number; the next key of the session must end in ${result.lastSequence + 1}`;
    throw new EraftError('ERAFT_SEQUENCE_GAP', message);
  }
  if (result.status === BATCH_STATUS.resultsDiscarded) {
    const message = `the write was executed once, but its result is no longer retained, because it is large or ${RESULTS_RETAINED} later keys were used`;
    throw new HttpProblem(409, 'RESULT_FORGOTTEN', 'unknown', message);
  }
  // If the result batch lists no command results, the write succeeded and returns only its revision.
  if (!result.next()) return { ok: true, revision: result.firstRevision };
  const singleOperation = write.operations.length === 1 && write.when.length === 0 ? write.operations[0] : undefined;
  switch (result.commandStatus) {
    case COMMAND_STATUS.conditionFailed:
      return { ok: false, failed: failedConditions(result, write.when) };
    case COMMAND_STATUS.notANumber:
      throw new EraftError('ERAFT_NOT_A_NUMBER', 'the stored value is not a decimal integer; nothing was written');
    case COMMAND_STATUS.overLimit:
      throw new EraftError(
        'ERAFT_OUT_OF_RANGE',
        'the result would exceed the value size limit or the safe integer range; nothing was written',
      );
    case COMMAND_STATUS.retryLater:
      throw new EraftError(
        'ERAFT_OVERLOADED',
        'other writes in the same log entry used up its work limit; retry with the next Idempotency-Key of the session',
      );
    default:
  }
  const success = { ok: true as const, revision: result.firstRevision };
  if (singleOperation !== undefined && 'append' in singleOperation) return { ...success, length: result.number };
  if (singleOperation !== undefined && 'increment' in singleOperation) return { ...success, value: result.number };
  return success;
}

function failedConditions(result: ResultReader, when: readonly KeyCondition[]): FailedCondition[] {
  const failed: FailedCondition[] = [];
  while (result.next()) {
    // Despite its name, `conditionCount` holds the condition's index in `when` here.
    const index = result.conditionCount;
    const key = when[index]?.key ?? EMPTY;
    const bytes = typeof key === 'string' ? Buffer.from(key) : key;
    const current = result.present ? currentEntry(bytes, result) : undefined;
    failed.push({ index, current });
  }
  return failed;
}

function currentEntry(key: Uint8Array, result: ResultReader): FailedCondition['current'] {
  return { key, value: result.isValueOmitted ? undefined : result.copyValue(), revision: result.revision };
}
