// Decides whether a node is too far from the other voters of a group to lead it. A leader that gives up its leadership
// (ts/multiraft/peers/slow-leader.ts) and the planner that assigns leaderships share this rule, so they do not undo
// each other's moves.

/** Returns the round-trip time between two nodes. Undefined if the link is down or has not been measured yet. */
export type RoundTripLookup = (from: number, to: number) => number | undefined;

/** A link is *slow* from this round-trip time on. Links between most regions of the world are faster. */
export const SLOW_LINK_MS = 250;
/** How many times sooner another voter must reach a quorum. Smaller gains do not justify a transfer. */
const SPEEDUP_MIN = 4;

/**
 * Returns the voters that would commit much sooner than `leader`, fastest first. The result is empty unless `leader`
 * needs a slow link for its quorum.
 *
 * @param voters - The nodes of the group's voters, including `leader`.
 */
export function fasterLeaders(leader: number, voters: readonly number[], roundTripMs: RoundTripLookup): number[] {
  const quorumMs = (node: number): number => {
    const times = voters.map((peer) => (peer === node ? 0 : (roundTripMs(node, peer) ?? Number.MAX_VALUE)));
    return times.sort((a, b) => a - b)[Math.floor(voters.length / 2)] ?? 0;
  };
  const leaderMs = quorumMs(leader);
  if (leaderMs < SLOW_LINK_MS || leaderMs === Number.MAX_VALUE) return [];
  return voters.filter((node) => quorumMs(node) <= leaderMs / SPEEDUP_MIN).sort((a, b) => quorumMs(a) - quorumMs(b));
}
