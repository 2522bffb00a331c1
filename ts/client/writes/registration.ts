// Registers a write session with one Raft group.
import { EraftError } from '../../base/errors.js';
import { drawSecret, registerFrame } from '../../proto/command-batch.js';
import { FRAME } from '../../proto/frame.js';
import { BATCH_STATUS, ResultReader } from '../../proto/result-batch.js';
import { malformed } from '../../proto/table.js';
import type { Awaiting } from '../channel.js';
import type { PipelineParts } from '../pipeline-parts.js';
import type { Shard } from '../shards.js';
import { WriteSession } from './session.js';

const PATIENCE_MS_MIN = 1_000;

/**
 * The result of a registration. If a session was created despite an error, it is never used and is eventually evicted.
 */
export type Registered = WriteSession | EraftError | 'not-here' | 'lost';

export function register(parts: PipelineParts, shard: Shard, then: (outcome: Registered) => void): void {
  const { pending, turn, timeoutMs, channel } = parts;
  const secret = drawSecret(parts.secretRandom);
  const answer: Awaiting = {
    answerKind: FRAME.written,
    onAnswer(body) {
      const { status, firstRevision } = new ResultReader(body);
      if (status === BATCH_STATUS.notHere) then('not-here');
      else if (status !== BATCH_STATUS.applied || firstRevision === 0) throw malformed('registration response without a session id');
      else then(new WriteSession(firstRevision, secret));
    },
    onRefused(error) {
      if (error.code === 'ERAFT_NOT_HERE') then('not-here');
      else then(error.code === 'ERAFT_TIMEOUT' ? unconfirmed(shard, error) : error);
    },
    onLost: () => then('lost'),
  };
  // Time out before the earliest call does, so that its error can name the cause. The minimum avoids registering
  // sessions that are abandoned at once.
  const patienceMs = Math.min(timeoutMs, Math.max(PATIENCE_MS_MIN, pending.firstDeadline - turn.now()));
  channel.send(registerFrame(secret), FRAME.write, shard.group, patienceMs, answer, shard.neighbour);
}

/** Converts a registration timeout into a `not-applied` error: the writes that wait for the session were never sent. */
function unconfirmed({ group }: Shard, cause: EraftError): EraftError {
  const why = `shard ${group} is not committing writes and may have lost its quorum. Run eraft status to find unreachable nodes`;
  return new EraftError('ERAFT_UNAVAILABLE', why, { cause });
}
