// Registers a write session with one Raft group. A session numbers a client's batches, so that a retried batch is
// applied only once (see session.ts).
import { EraftError } from '../../base/errors.js';
import { encodeRegisterFrame, generateSessionSecret } from '../../proto/command-batch.js';
import { FRAME } from '../../proto/frame.js';
import { BATCH_STATUS, ResultReader } from '../../proto/result-batch.js';
import { malformed } from '../../proto/table-reader.js';
import type { ResponseHandler } from '../channel.js';
import type { PipelineDeps } from '../pipeline-deps.js';
import type { Shard } from '../shard-map.js';
import { WriteSession } from './session.js';

const TIMEOUT_MS_MIN = 1_000;

/**
 * The result of a registration: the session, an error, `'wrong-shard'` if the shard has split, or `'lost'` if the
 * connection was lost. If the cluster created a session despite an error, that session is never used and is eventually
 * evicted.
 */
export type RegistrationResult = WriteSession | EraftError | 'wrong-shard' | 'lost';

export function registerSession(
  deps: PipelineDeps,
  shard: Shard,
  callback: (outcome: RegistrationResult) => void,
): void {
  const { pending, turn, timeoutMs, channel } = deps;
  // Every batch of the session carries this secret, so that no other client can use the session.
  const secret = generateSessionSecret(deps.secretRandom);
  const handler: ResponseHandler = {
    responseKind: FRAME.writeReply,
    onResponse(body) {
      // Registration is a command in the Raft log. Its revision (the command's sequence number) becomes the session id.
      const { status, firstRevision } = new ResultReader(body);
      if (status === BATCH_STATUS.wrongShard) callback('wrong-shard');
      else if (status !== BATCH_STATUS.applied || firstRevision === 0)
        throw malformed('registration response without a session id');
      else callback(new WriteSession(firstRevision, secret));
    },
    onRejected(error) {
      if (error.code === 'ERAFT_WRONG_SHARD') callback('wrong-shard');
      else callback(error.code === 'ERAFT_TIMEOUT' ? registrationTimeoutError(shard, error) : error);
    },
    onLost: () => callback('lost'),
  };
  // Time out no later than the earliest pending call, so that the error of a waiting write can name the cause. But
  // allow at least `TIMEOUT_MS_MIN`, or a nearly expired write would register a session and abandon it at once.
  // `turn.now()` is the current time.
  const requestTimeoutMs = Math.min(timeoutMs, Math.max(TIMEOUT_MS_MIN, pending.earliestDeadline - turn.now()));
  // `neighbor` is the next shard in key order, as the client knows it. If the node knows a different one, the shard has
  // split, and the node rejects the request.
  channel.send(encodeRegisterFrame(secret), FRAME.write, shard.group, requestTimeoutMs, handler, shard.neighbor);
}

/**
 * Converts a registration timeout into an error that reports the waiting writes as not applied, since they were never
 * sent.
 */
function registrationTimeoutError({ group }: Shard, cause: EraftError): EraftError {
  const message = `shard ${group} is not committing writes and may have lost its quorum. Run eraft status to find unreachable nodes`;
  return new EraftError('ERAFT_UNAVAILABLE', message, { cause });
}
