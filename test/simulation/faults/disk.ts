// Faults of a node's disk. Each one returns a description for the simulator's event trace, or null if it found no node
// to affect. Faults that destroy data first ask the fault budget (../fault-budget.ts), which permits only losses from
// which the cluster can recover.
import type { DiskFault } from '../../../ts/storage/index.js';
import type { SimulatedNode } from '../node.js';
import { drawFaultDuration, type Fault, pickPreferringLeader, pickRunning, type SimulationContext } from './context.js';

/**
 * An injected failure hits a random one of the next 60 disk operations. For scale, a WAL write takes two operations,
 * and creating a WAL segment takes dozens.
 */
const FAULT_WINDOW_OPERATIONS = 60;
/** A full disk lasts longer than other faults, because the node notices it only when the WAL needs a new file. */
const FULL_DISK_DURATION_FACTOR = 5;
/** A node whose directory was copied runs for about this long before the first attempt to restore the copy. */
const COPY_AGES_MS = [500, 4_000] as const;
const UNLIMITED_CAPACITY = -1;

/** Picks one node (60% of the time), all nodes but the leader (20%), or a random subset (20%). */
function pickVictims(sim: SimulationContext): readonly SimulatedNode[] {
  const { prng, nodes } = sim;
  const victim = pickPreferringLeader(sim);
  if (victim === null || prng.chance(0.6)) return victim === null ? [] : [victim];
  const leader = sim.cluster.leader();
  return prng.chance(0.5) ? nodes.filter(({ id }) => id !== leader) : prng.subset(nodes, 0.7);
}

function idsOf(nodes: readonly SimulatedNode[]): string {
  return nodes.map(({ id }) => id).join(', ');
}

export const slowDisk: Fault = (sim) => {
  const victims = pickVictims(sim);
  if (victims.length === 0) return null;
  const slowdown = sim.prng.pick([5, 20, 100]);
  for (const victim of victims) victim.diskSlowdown = slowdown;
  sim.schedule(drawFaultDuration(sim), () => {
    for (const victim of victims) victim.diskSlowdown = 1;
  });
  return `disk latency is multiplied by ${slowdown} on nodes ${idsOf(victims)}`;
};

export const hungDisk: Fault = (sim) => {
  const victims = pickVictims(sim);
  if (victims.length === 0) return null;
  const ms = drawFaultDuration(sim);
  for (const victim of victims) victim.isDiskStalled = true;
  sim.schedule(ms, () => {
    for (const victim of victims) victim.isDiskStalled = false;
  });
  return `the disk hangs for ${ms.toFixed(0)} ms on nodes ${idsOf(victims)}`;
};

function failUpcomingOperation(sim: SimulationContext, fault: DiskFault): string | null {
  const victim = pickRunning(sim);
  if (victim?.storage == null) return null;
  const operationNumber = 1 + sim.prng.below(FAULT_WINDOW_OPERATIONS);
  // Tell the simulator that the node may now fail without this being a bug.
  sim.expectFailure(victim, fault);
  victim.storage.failOperation(operationNumber, fault);
  return `disk operation ${operationNumber} from now fails on node ${victim.id}: ${fault}`;
}

export const failedWrite: Fault = (sim) => failUpcomingOperation(sim, 'error');
export const shortWrite: Fault = (sim) => failUpcomingOperation(sim, 'short');

/** Stops all files from growing for a while, or fails a single operation for lack of space. */
export const fullDisk: Fault = (sim) => {
  const victim = pickPreferringLeader(sim);
  if (victim === null) return null;
  if (sim.prng.chance(0.2)) return failUpcomingOperation(sim, 'full');
  const ms = FULL_DISK_DURATION_FACTOR * drawFaultDuration(sim);
  sim.expectFailure(victim, 'full');
  victim.limitCapacity(/* bytes */ 1);
  sim.schedule(ms, () => victim.limitCapacity(UNLIMITED_CAPACITY));
  return `the disk of node ${victim.id} is full for ${ms.toFixed(0)} ms`;
};

/** The nodes regain their room at different times, so that successive leaders disagree about it. */
export const noRoom: Fault = (sim) => {
  const victims = sim.prng.chance(0.4) ? sim.nodes : pickVictims(sim);
  for (const victim of victims) {
    victim.diskSpace = {
      roomBytes: 0,
      isReserveLow: sim.prng.chance(0.3),
      reserveBytes: sim.prng.pick([2 ** 14, 2 ** 28]),
    };
    sim.schedule(drawFaultDuration(sim), () => {
      victim.diskSpace = undefined;
    });
  }
  return victims.length === 0 ? null : `only the reserve is free on nodes ${idsOf(victims)}`;
};

export const powerLoss: Fault = (sim) => failUpcomingOperation(sim, 'power-loss');

/**
 * Crashes a node by a power failure, and flips bits in log data that it had acknowledged. The node must detect the
 * corruption, and refuse to start.
 */
export function corruptLog(sim: SimulationContext, victim: SimulatedNode, downMs?: number): string {
  sim.faultBudget.markLost(victim);
  const seed = sim.prng.nextSeed();
  sim.killAndRestart(victim, 'power', downMs ?? drawFaultDuration(sim));
  sim.enqueueTask(async () => {
    victim.cutPower(seed); // the node may have been down already
    // `injectBitRot` describes what it corrupted. An empty string means that the log had no acknowledged data.
    if (victim.injectBitRot(seed) === '') sim.faultBudget.markIntact(victim);
  });
  return `bits flip in the log of node ${victim.id}`;
}

export const bitRot: Fault = (sim) => {
  const candidates = sim.nodes.filter((node) => sim.faultBudget.canLoseDisk(node));
  // Only the repetitions are rare. A replacement takes seconds, so a run has time for few of them.
  if (candidates.length === 0 || (sim.faultCount('bit-rot') > 0 && sim.prng.chance(0.7))) return null;
  return corruptLog(sim, sim.prng.pick(candidates));
};

/**
 * Restarts a node with an empty disk. It has lost its votes and entries, so it must never vote or acknowledge again
 * under its old node id.
 */
export const wipeDisk: Fault = (sim) => {
  const { faultBudget, prng, options } = sim;
  // A run with `placementEveryMs` above zero has several shards. There, as an exception, a wipe may destroy a shard's
  // quorum. `canWipeDisk` permits that, whereas `canLoseDisk` requires every shard to survive.
  const mayLoseShards = options.placementEveryMs > 0 && prng.chance(0.3);
  const candidates = sim.nodes.filter((node) =>
    mayLoseShards ? faultBudget.canWipeDisk(node) : faultBudget.canLoseDisk(node),
  );
  // Most attempts are skipped, to keep wipes rare.
  if (candidates.length === 0 || prng.chance(0.7)) return null;
  const victim = prng.pick(candidates);
  const lostShards = faultBudget.markWiped(victim);
  sim.killAndRestart(victim, 'power', drawFaultDuration(sim));
  victim.wipe();
  sim.report({ event: 'disk-emptied', losesShards: lostShards.length > 0 });
  return `the disk of node ${victim.id} is wiped${lostShards.length === 0 ? '' : `; shards ${lostShards} are lost`}`;
};

/**
 * Replaces a node's data directory with an older copy. This takes two calls. The first stops a node and copies its
 * directory. A later one restores the copy, but only if every peer can detect the rollback: each start of a node has a
 * random id, and the peers must have recorded a start that came after the copy.
 */
export const rollBackDirectory: Fault = (sim) => {
  const { faultBudget, prng } = sim;
  // `kvNode` is null while the node is down. `stableConf` is the cluster's membership, or null while that may be
  // changing.
  const candidates = sim.nodes.filter((node) => node.kvNode !== null && faultBudget.canLoseDisk(node));
  const stableMembers = faultBudget.stableConf === null ? [] : faultBudget.membersOf(faultBudget.stableConf);
  const peersOf = (node: SimulatedNode) =>
    stableMembers.filter((other) => other !== node && !other.wiped && !other.hasRefusedToStart);
  const readyToRollBack = candidates.filter((node) => node.isRollbackDetectableBy(peersOf(node)));
  const withoutCopy = candidates.filter((node) => !node.hasCopy);
  const [rollbackVictim] = readyToRollBack;
  const victim = rollbackVictim ?? (withoutCopy.length === 0 ? null : prng.pick(withoutCopy));
  if (victim === null) return null;
  const downMs = drawFaultDuration(sim);
  // 'power' is a power failure, and 'process' a graceful stop.
  sim.killAndRestart(victim, prng.pick(['power', 'process']), downMs);
  if (rollbackVictim === undefined) {
    sim.enqueueTask(async () => victim.copyDirectory());
    sim.schedule(downMs + prng.between(...COPY_AGES_MS), () => sim.injectFault('rollback-data-dir'));
    return `the data directory of node ${victim.id} is copied`;
  }
  faultBudget.markLost(rollbackVictim);
  sim.enqueueTask(async () => rollbackVictim.rollBack());
  sim.report({ event: 'old-copy-restored' });
  return `the data directory of node ${rollbackVictim.id} is rolled back to an older copy`;
};
