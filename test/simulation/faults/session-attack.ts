import { stampSession } from '../../../ts/proto/command-batch.js';
import { putFrame, SESSION_SECRET } from '../../support/simulated/frames.js';
import type { Fault } from './context.js';

const IGNORE_REPLIES = { alive: true, reply: () => undefined };

/**
 * Sends a write with the next sequence number of the most recently used session, but without that session's secret. A
 * session id is a revision, so it is easy to guess.
 */
export const guessSession: Fault = (sim) => {
  const leader = sim.cluster.leader();
  const batch = sim.clientNetwork.lastBatch;
  if (leader === 0 || batch === null) return null;
  const { kvNode, clock } = sim.cluster.node(leader);
  const frame = putFrame([{ key: 'stranger', value: 'was here' }]);
  stampSession(frame, { id: batch.session, secret: SESSION_SECRET }, batch.sequence + 1, batch.sequence);
  clock?.poll(() => kvNode?.service.handle(frame, IGNORE_REPLIES));
  return `an attacker writes into session ${batch.session}`;
};
