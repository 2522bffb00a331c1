// Opens a session in one group.
import type { EraftError } from '../base/errors.js';
import { FRAME } from '../proto/frame.js';
import { BATCH_STATUS, ResultReader } from '../proto/result-batch.js';
import { malformed } from '../proto/table.js';
import type { Awaiting } from './channel.js';
import { WriteSession } from './write-session.js';

/** A session that was registered in spite of an error is never used, and forgotten in time. */
export type Registered = WriteSession | EraftError | 'not-here' | 'lost';

/** Waits for the answer to `registerFrame(secret)`. */
export function registration(secret: Uint8Array, then: (outcome: Registered) => void): Awaiting {
  return {
    answerKind: FRAME.written,
    onAnswer(body) {
      const { status, firstRevision } = new ResultReader(body);
      if (status === BATCH_STATUS.notHere) then('not-here');
      else if (status !== BATCH_STATUS.applied || firstRevision === 0) throw malformed('a session without an id');
      else then(new WriteSession(firstRevision, secret));
    },
    onRefused: (error) => then(error.code === 'ERAFT_NOT_HERE' ? 'not-here' : error),
    onLost: () => then('lost'),
  };
}
