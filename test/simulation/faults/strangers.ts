import { stampSession } from '../../../ts/proto/command-batch.js';
import { putFrame, SECRET } from '../../support/simulated/frames.js';
import type { Fault } from './stage.js';

const NOBODY = { alive: true, reply: () => undefined };

/**
 * Sends a write with the next sequence number of the most recently used session, but without that session's secret. A
 * session id is a revision, so it is easy to guess.
 */
export const guess: Fault = (stage) => {
  const leader = stage.cluster.leader();
  const batch = stage.clients.lastBatch;
  if (leader === 0 || batch === null) return null;
  const { node, clock } = stage.cluster.process(leader);
  const frame = putFrame([{ key: 'stranger', value: 'was here' }]);
  stampSession(frame, { id: batch.session, secret: SECRET }, batch.sequence + 1, batch.sequence);
  clock?.poll(() => node?.service.handle(frame, NOBODY));
  return `an attacker writes into session ${batch.session}`;
};
