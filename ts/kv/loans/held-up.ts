// Reads and writes that the state machine rejected because a key is locked. They are retried when the lock is resolved,
// before another transaction can lock the key.

import { toLatin1 } from '../../base/bytes.js';
import { COMMAND, decodeBatchSummary, decodeCommands } from '../../proto/command-batch.js';
import { decodeError } from '../../proto/control-frames.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { decodeReadKeys } from '../../proto/read-batch.js';
import { BATCH_STATUS } from '../../proto/result-batch.js';
import { decodeScanRequest } from '../../proto/scan-frames.js';
import { copySlice } from '../../proto/table.js';
import type { Pending } from '../pending.js';
import { Claim, type KeyRange } from './claims.js';
import type { LoanParts } from './parts.js';
import { statusIn } from './steps.js';

/**
 * After this long the rejection is sent to the client, which retries. Otherwise a request that is blocked by a stuck
 * lock would also block the unrelated transactions that are queued after it.
 */
const WAIT_MS_MAX = 400;

interface Waiting {
  readonly claim: Claim;
  readonly session: number;
  readonly since: number;
  readonly refusal: Uint8Array;
}

export class HeldUp {
  readonly #parts: LoanParts;
  readonly #waiting = new Map<Pending, Waiting>();
  /**
   * The last blocked request of each session. The session's later batches are rejected with a sequence gap, and must
   * wait for the same locks.
   */
  readonly #sessions = new Map<number, Claim>();

  constructor(parts: LoanParts) {
    this.#parts = parts;
  }

  get isIdle(): boolean {
    return this.#waiting.size === 0;
  }

  /** Called before a request is served. Keeps a copy of the frame, so that it can be retried if it hits a lock. */
  watch(frame: Uint8Array, pending: Pending): void {
    if (pending.divert !== null) return; // this is already the retry
    const copy = copySlice(frame, 0, frame.length);
    pending.divert = (answer) => this.#isHeldUp(copy, answer) && this.#wait(copy, pending, answer);
  }

  #isHeldUp(frame: Uint8Array, answer: Uint8Array): boolean {
    if (answer[0] === FRAME.error) return decodeError(frameBody(answer)).code === 'ERAFT_KEY_LENT';
    const status = statusIn(answer);
    return status === BATCH_STATUS.blocked || (status === BATCH_STATUS.sequenceGap && this.#sessions.has(sessionOf(frame)));
  }

  #wait(frame: Uint8Array, pending: Pending, refusal: Uint8Array): boolean {
    const { context, claims, gauge, group } = this.#parts;
    if (!group.isEstablishedLeader || !pending.moveTo(gauge)) return false;
    const [claim, session] = [claimOf(frame), sessionOf(frame)];
    this.#waiting.set(pending, {
      claim,
      session,
      since: context.clock.now(),
      refusal: copySlice(refusal, 0, refusal.length),
    });
    pending.fate = 'held';
    pending.waitsFor = 'some of the keys are locked by a cross-shard transaction';
    pending.divert = () => {
      this.#end(pending);
      return false;
    };
    claim.onTurn = () => {
      context.again(frame, pending);
      if (pending.isWrite) claims.leave(claim); // the write has been proposed, so the log now preserves its order
    };
    const isFree = claims.enter(claim, this.#sessions.get(session));
    if (session !== 0) this.#sessions.set(session, claim);
    if (isFree) claim.onTurn();
    return true;
  }

  #end(pending: Pending): void {
    const waiting = this.#waiting.get(pending);
    if (waiting === undefined) return;
    this.#waiting.delete(pending);
    if (this.#sessions.get(waiting.session) === waiting.claim) this.#sessions.delete(waiting.session);
    this.#parts.claims.leave(waiting.claim);
  }

  sweep(now: number): void {
    for (const [pending, { since, claim, refusal }] of this.#waiting) {
      if (now - since < WAIT_MS_MAX) return;
      if (claim.before.size > 0) pending.reply(refusal);
      this.#end(pending);
    }
  }
}

function sessionOf(frame: Uint8Array): number {
  return frame[0] === FRAME.write ? decodeBatchSummary(frameBody(frame)).session : 0;
}

function claimOf(frame: Uint8Array): Claim {
  const body = frameBody(frame);
  const rangeOf = (first: Uint8Array, end: Uint8Array): KeyRange => [toLatin1(first), toLatin1(end)];
  if (frame[0] === FRAME.read) return new Claim(false, decodeReadKeys(body).map(toLatin1).sort());
  if (frame[0] === FRAME.scan) {
    const { first, end } = decodeScanRequest(body);
    return new Claim(false, [], [rangeOf(first, end)]);
  }
  const commands = decodeCommands(body);
  const ranges = commands.filter(({ kind }) => kind === COMMAND.deleteRange);
  return new Claim(
    false,
    commands.map(({ key }) => toLatin1(key)).sort(),
    ranges.map(({ key, value }) => rangeOf(key, value)),
  );
}
