import { drawFaultDuration, type Fault } from './context.js';

/** Forces a snapshot on a random follower of a random group, and cancels that after a while, as a rebuild may. */
export const forceSnapshot: Fault = (sim) => {
  const leaders = (sim.targets.length > 0 ? sim.targets : sim.nodes)
    .filter(({ running, clock }) => running && clock?.paused === false)
    .flatMap(({ multiRaft }) => multiRaft?.replicas.filter(({ isEstablishedLeader }) => isEstablishedLeader) ?? []);
  if (leaders.length === 0) return null;
  const leader = sim.prng.pick(leaders);
  const follower = sim.prng.pick([...leader.conf.members.keys()]);
  if (follower === leader.inspect().raft.id || !leader.forceSnapshot(follower)) return null;
  sim.schedule(drawFaultDuration(sim), () => leader.inspect().raft.cancelForcedSnapshot(follower));
  return `the leader of group ${leader.groupId} forces a snapshot on replica ${follower}`;
};
