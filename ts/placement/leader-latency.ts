// Decides whether a node's network or disk is too slow for it to lead a group. A leader that gives up its leadership
// (ts/multiraft/peers/slow-leader.ts) and the planner that assigns leaderships share this rule, so they do not undo
// each other's moves.

/**
 * Returns the time in which `to` acknowledges an entry of `from`: the round trip, unless they are the same node, and a
 * sync of its disk. Undefined if the link is down or has not been measured yet.
 */
export type AckTimeLookup = (from: number, to: number) => number | undefined;

/** A link or disk is *slow* from this latency on. Links between most regions of the world are faster. */
export const SLOW_LATENCY_MS = 250;
/** How many times sooner another voter must reach a quorum. Smaller gains do not justify a transfer. */
const SPEEDUP_MIN = 4;

/**
 * Returns the voters that would commit much sooner than `leader`, fastest first. The result is empty unless `leader`
 * needs a slow link or disk. It always needs its own disk, because it applies only entries that are durable there.
 *
 * @param voters - The nodes of the group's voters, including `leader`.
 */
export function fasterLeaders(leader: number, voters: readonly number[], ackTimeMs: AckTimeLookup): number[] {
  const quorumMs = (node: number): number => {
    const times = voters.map((peer) => ackTimeMs(node, peer) ?? Number.MAX_VALUE);
    return Math.max(times.sort((a, b) => a - b)[Math.floor(voters.length / 2)] ?? 0, ackTimeMs(node, node) ?? 0);
  };
  const leaderMs = quorumMs(leader);
  if (leaderMs < SLOW_LATENCY_MS || leaderMs === Number.MAX_VALUE) return [];
  return voters.filter((node) => quorumMs(node) <= leaderMs / SPEEDUP_MIN).sort((a, b) => quorumMs(a) - quorumMs(b));
}
