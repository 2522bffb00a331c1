import { stampSession } from '../../../ts/proto/command-batch.js';
import { putFrame, SESSION_SECRET } from '../../support/simulated/frames.js';
import type { Fault } from './context.js';

const IGNORE_REPLIES = { alive: true, reply: () => undefined };

/**
 * Attacks the most recently used client session, which numbers a client's batches of writes so that retries are applied
 * only once. Sends a write with the session's id and next sequence number, but with a wrong secret. The id is easy to
 * guess, because it is the revision (the store's write counter) at which the session was registered.
 */
export const guessSession: Fault = (sim) => {
  const leader = sim.cluster.leader();
  const batch = sim.clientNetwork.lastBatch;
  if (leader === 0 || batch?.session === undefined) return null;
  const { kvNode, clock } = sim.cluster.node(leader);
  const frame = putFrame([{ key: 'attacker', value: 'was here' }]);
  // SESSION_SECRET is a fixed test value, whereas the client's real secret is random.
  stampSession(
    frame,
    { id: batch.session, secret: SESSION_SECRET },
    batch.sequence + 1,
    /* acknowledged */ batch.sequence,
  );
  // Runs the handler in the leader's simulated event loop, as an I/O callback.
  clock?.poll(() => kvNode?.service.handle(frame, IGNORE_REPLIES));
  return `an attacker writes into session ${batch.session}`;
};
