// Simulates an administrator whose request to remove a node has ended without a result. The request is never repeated.
//
// RemovalIsRemembered: once a committed configuration shows that the node is decommissioning, every later one does so
// too or lacks the node, until the administrator cancels. After the faults are healed, a removal that nothing prevents
// is not cancelled, so the run's liveness check fails unless the cluster finishes it.
import { describeToleranceLoss, faultToleranceOf } from '../../../ts/base/fault-tolerance.js';
import type { Labels } from '../../../ts/base/labels.js';
import { confStateOf, type GroupConf, isDecommissioning } from '../../../ts/proto/group-conf.js';
import type { Prng } from '../../../ts/simulation/prng.js';
import type { SimulationContext } from '../faults/context.js';
import { sendMembershipRequest } from './admin-requests.js';

const POLL_MS = 250;

interface Deps {
  readonly sim: SimulationContext;
  readonly prng: Prng;
  readonly fail: (invariant: string, message: string) => void;
  readonly trace: (text: string) => void;
}

/** Calls `done` when node `id` has been removed, or its removal has been cancelled. */
export function followRemoval({ sim, prng, fail, trace }: Deps, id: number, done: () => void): void {
  let storedAtIndex = Number.POSITIVE_INFINITY;
  const finish = (how: string): void => {
    trace(`the removal of node ${id} has ended: ${how}`);
    sim.report({ event: 'removal-ended', how, wasStored: Number.isFinite(storedAtIndex) });
    done();
  };
  const cancel = (): void =>
    sendMembershipRequest(sim, { type: 'cancelRemoval', id }, (response) => {
      if (response?.kind === 'members') finish('cancelled');
      else if (response?.kind === 'error' && response.error.code === 'ERAFT_BAD_REQUEST') finish('removed');
      else sim.schedule(POLL_MS, cancel);
    });
  const poll = (): void => {
    const leader = sim.cluster.leader();
    const multiRaft = leader === 0 ? undefined : sim.cluster.node(leader).multiRaft;
    // A new leader's configuration can still show an earlier removal of the node, which has been cancelled since.
    const membership = multiRaft?.metaReplica.isEstablishedLeader ? multiRaft.membership : undefined;
    if (membership === undefined) sim.schedule(POLL_MS, poll);
    else if (!membership.conf.members.has(id)) finish('removed');
    else {
      const { conf, confIndex: index } = membership;
      const isStored = isDecommissioning(conf, id);
      if (isStored) storedAtIndex = Math.min(storedAtIndex, index);
      else if (index >= storedAtIndex) fail('RemovalIsRemembered', `leader ${leader} does not remove node ${id}`);
      if (sim.isHealed ? isStored && canFinish(sim, conf, id) : prng.chance(0.85)) sim.schedule(POLL_MS, poll);
      else cancel();
    }
  };
  poll();
}

/**
 * Returns whether nothing prevents the removal of node `id`. Returns false if the node may host a shard: its replicas
 * may have nowhere to go, because a node whose disk has failed receives none for longer than a run lasts.
 */
function canFinish({ faultBudget, cluster }: SimulationContext, conf: GroupConf, id: number): boolean {
  const { members } = conf;
  const usable = faultBudget.intactNodes.filter((node) => node.running && node.labels.vote !== 'never');
  const replacement = members.get(id)?.decommission?.replacement ?? id;
  if (members.size === 1 || !members.has(replacement) || faultBudget.mayHostLiveShard(id)) return false;
  if (![...members.keys()].every((member) => usable.some((node) => node.id === member))) return false;
  return !needsForce(conf, id, (member) => cluster.node(member).labels);
}

/**
 * Returns whether the removal of node `id` must pause although all members are up: it is not forced, and the voters
 * would survive fewer failures, whichever learners were promoted. Another change may have made that so since the
 * removal was accepted. This does not ask the product, whose own reason for a pause may be wrong.
 */
export function needsForce(conf: GroupConf, id: number, labelsOf: (id: number) => Labels): boolean {
  const { replacement, isForced = false } = conf.members.get(id)?.decommission ?? {};
  const { voters, learners: allLearners } = confStateOf(conf);
  const isReplacementLeaving = replacement !== undefined && isDecommissioning(conf, replacement);
  if (!voters.includes(id) || (isForced && !isReplacementLeaving)) return false;
  const staying = voters.filter((voter) => voter !== id);
  const learners = allLearners.filter((learner) => !isDecommissioning(conf, learner));
  const countMax = Math.min(conf.voters, staying.length + learners.length);
  const oddCount = countMax % 2 === 1 ? countMax : countMax - 1;
  const promotions =
    replacement !== undefined && learners.includes(replacement)
      ? [[replacement]]
      : subsetsOf(learners, Math.max(0, oddCount - staying.length));
  const toleranceOf = (ids: readonly number[]) =>
    faultToleranceOf(ids.map((each) => ({ ...labelsOf(each), isUp: true })));
  return promotions.every(
    (promoted) => describeToleranceLoss(toleranceOf(voters), toleranceOf([...staying, ...promoted])) !== undefined,
  );
}

function subsetsOf(ids: readonly number[], size: number): number[][] {
  if (size === 0) return [[]];
  return ids.flatMap((id, i) => subsetsOf(ids.slice(i + 1), size - 1).map((rest) => [id, ...rest]));
}
