import { drawFaultDuration, type Fault } from './context.js';

const RESTARTS_MAX = 5;

/**
 * Tests that a restarted node does not mistake a response to its previous process for a response to a new request.
 *
 * Partitions all clients from the leader, so that the followers must forward requests to the leader. One follower is
 * restarted repeatedly, each time after only a few requests. That follower's disk is slow and the other followers'
 * acknowledgements are delayed, so the leader responds late, often after the restart.
 */
export const restartForwarder: Fault = (sim) => {
  const { prng, options, networkFaults } = sim;
  const leader = sim.cluster.leader();
  const followers = sim.nodes.filter((node) => node.running && node.id !== leader);
  if (leader === 0 || followers.length === 0) return null;
  const victim = prng.pick(followers);
  const otherFollowers = followers.filter((node) => node !== victim);
  const restarts = 2 + prng.below(RESTARTS_MAX - 1);
  sim.clientNetwork.partition(leader, sim.clientIds);
  for (const { id } of otherFollowers)
    networkFaults.clog(id, leader, options.electionTimeoutMs * prng.between(0.4, 0.9));
  victim.diskSlowdown = 100;
  let elapsedMs = 0;
  for (let restart = 0; restart < restarts; restart++) {
    const downMs = options.electionTimeoutMs * prng.between(0.01, 0.1);
    sim.schedule(elapsedMs, () => sim.killAndRestart(victim, 'power', downMs));
    elapsedMs += downMs + options.electionTimeoutMs * prng.between(0.1, 0.6);
  }
  sim.schedule(elapsedMs + drawFaultDuration(sim), () => {
    victim.diskSlowdown = 1;
    sim.clientNetwork.heal(leader);
    for (const { id } of otherFollowers) networkFaults.unclog(id, leader);
  });
  return `node ${victim.id} restarts ${restarts} times while it forwards to node ${leader}`;
};
