// The planner for the members of the meta group. It spreads the votes by the same rules as the replicas of a shard
// (plan.ts), and is a pure function too. ts/kv/admin/autopilot.ts carries its steps out.
import type { Labels } from '../base/labels.js';
import { META_GROUP } from '../proto/frame.js';
import type { MembershipChange } from '../proto/members.js';
import { type CandidateNode, CandidateNodes, colocationPenalty } from './candidate-nodes.js';
import type { PlanNode } from './plan-input.js';
import { TargetPlacement } from './target-placement.js';

/**
 * A member of the meta group. The fields of `PlanNode` refer to votes here: `isHealthy` is true if the member is fit to
 * vote now, and `remainsInCluster` is false if it should give up its vote, even if it stays a member.
 */
export interface PlanMember extends PlanNode {
  readonly isVoter: boolean;
  /** True for a learner that never caught up, holds no shard, and has been unreachable for a long time. */
  readonly isAbandoned: boolean;
}

export type MemberStep =
  /** Demotes the voter `from` to a learner, and promotes the learner `to`. */
  | { readonly type: 'moveVote'; readonly from: number; readonly to: number }
  | Extract<MembershipChange, { type: 'remove' }>;

/**
 * Returns the most urgent change of the members, or undefined if none is needed. No step changes the number of voters,
 * which is the operator's choice.
 */
export function planMembers(members: readonly PlanMember[], leader: number): MemberStep | undefined {
  const abandoned = members.find(({ isAbandoned }) => isAbandoned);
  return planVoteMove(members, leader) ?? (abandoned && { type: 'remove', id: abandoned.id });
}

function planVoteMove(members: readonly PlanMember[], leader: number): MemberStep | undefined {
  const candidates = new CandidateNodes(members);
  const voters = members.filter(({ isVoter }) => isVoter);
  const ids = voters.map(({ id }) => id);
  const lost = voters.find(({ remainsInCluster }) => !remainsInCluster);
  if (lost !== undefined) {
    const to = bestSpread(candidates.healthy, candidates.find(ids));
    return to && { type: 'moveVote', from: lost.id, to: to.id };
  }
  // The labels of an unreachable voter may be unknown, and the group has less redundancy to spare for a change.
  if (!voters.every(({ isHealthy }) => isHealthy)) return undefined;
  // Plan the voters as if they were the replicas of a shard. `preferredLeader` keeps the leader among them, because an
  // operator may have chosen this leader. A voter that shares its location moves instead.
  const group = { group: META_GROUP, nodes: ids, leader, pinned: null, preferredLeader: leader };
  const target = new TargetPlacement(group, candidates, ids.length);
  target.improveSpread(candidates);
  const from = target.currentNodes.find((node) => !target.nodes.includes(node));
  const to = target.nodes.find((node) => !target.currentNodes.includes(node));
  return from && to && { type: 'moveVote', from: from.id, to: to.id };
}

/** Returns `count` of the learners, chosen so that they and the voters are spread as widely as possible. */
export function chooseNewVoters(
  voters: readonly number[],
  learners: readonly number[],
  count: number,
  labelsOf: (id: number) => Labels,
): number[] {
  const candidates = new CandidateNodes(
    [...voters, ...learners].map((id) => {
      const { machine = '', zone = '' } = labelsOf(id);
      return { id, machine, zone, isHealthy: true, remainsInCluster: true };
    }),
  );
  const chosen: number[] = [];
  while (chosen.length < count) {
    const next = bestSpread(candidates.all, candidates.find([...voters, ...chosen]));
    if (next === undefined) break;
    chosen.push(next.id);
  }
  return chosen;
}

/** Returns the first of the nodes outside `voters` that share machines and zones with the voters the least. */
function bestSpread(nodes: readonly CandidateNode[], voters: readonly CandidateNode[]): CandidateNode | undefined {
  const others = nodes.filter((node) => !voters.includes(node));
  return others.sort((a, b) => colocationPenalty(a, voters) - colocationPenalty(b, voters))[0];
}
