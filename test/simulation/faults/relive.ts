import { type Fault, span } from './stage.js';

const LIVES_MAX = 5;

/**
 * Partitions all clients from the leader, so that the followers forward, and restarts one follower repeatedly after it
 * has forwarded only a few requests. The other followers' acknowledgements are delayed, so the leader responds late. A
 * response to one process then often arrives while the next process waits for its own responses.
 */
export const relive: Fault = (stage) => {
  const { chance, options, weather } = stage;
  const leader = stage.cluster.leader();
  const followers = stage.replicas.filter((replica) => replica.running && replica.id !== leader);
  if (leader === 0 || followers.length === 0) return null;
  const victim = chance.pick(followers);
  const rest = followers.filter((replica) => replica !== victim);
  const lives = 2 + chance.below(LIVES_MAX - 1);
  stage.clients.cut(leader, stage.clientIds);
  for (const { id } of rest) weather.clog(id, leader, options.electionTimeoutMs * chance.between(0.4, 0.9));
  victim.slowness = 100;
  let end = 0;
  for (let life = 0; life < lives; life++) {
    const gone = options.electionTimeoutMs * chance.between(0.01, 0.1);
    stage.later(end, () => stage.fell(victim, 'power', gone));
    end += gone + options.electionTimeoutMs * chance.between(0.1, 0.6);
  }
  stage.later(end + span(stage), () => {
    victim.slowness = 1;
    stage.clients.mend(leader);
    for (const { id } of rest) weather.unclog(id, leader);
  });
  return `node ${victim.id} restarts ${lives} times while it forwards to node ${leader}`;
};
