// Faults of a node's disk.
import type { DiskFault } from '../../../ts/storage/index.js';
import type { Replica } from '../replica.js';
import { type Fault, pickImportant, pickRunning, type Stage, span } from './stage.js';

/**
 * A fault hits one of this many upcoming disk operations. A WAL frame takes two operations, and a new segment dozens.
 */
const OPERATIONS = 60;
/** A full disk lasts longer than other faults, because the node notices it only when the WAL needs a new file. */
const FULL_TIMES = 5;

/** Picks one node, or several whose disks fail together: often all but the leader. */
function pickDisks(stage: Stage): readonly Replica[] {
  const { chance, replicas } = stage;
  const one = pickImportant(stage);
  if (one === null || chance.chance(0.6)) return one === null ? [] : [one];
  const leader = stage.cluster.leader();
  return chance.chance(0.5) ? replicas.filter(({ id }) => id !== leader) : chance.subset(replicas, 0.7);
}

function idsOf(replicas: readonly Replica[]): string {
  return replicas.map(({ id }) => id).join(', ');
}

export const slowDisk: Fault = (stage) => {
  const victims = pickDisks(stage);
  if (victims.length === 0) return null;
  const slowness = stage.chance.pick([5, 20, 100]);
  for (const victim of victims) victim.slowness = slowness;
  stage.later(span(stage), () => {
    for (const victim of victims) victim.slowness = 1;
  });
  return `disk latency is multiplied by ${slowness} on nodes ${idsOf(victims)}`;
};

export const hungDisk: Fault = (stage) => {
  const victims = pickDisks(stage);
  if (victims.length === 0) return null;
  const ms = span(stage);
  for (const victim of victims) victim.stalled = true;
  stage.later(ms, () => {
    for (const victim of victims) victim.stalled = false;
  });
  return `the disk hangs for ${ms.toFixed(0)} ms on nodes ${idsOf(victims)}`;
};

function faultAt(stage: Stage, fault: DiskFault): string | null {
  const victim = pickRunning(stage);
  if (victim?.storage == null) return null;
  const n = 1 + stage.chance.below(OPERATIONS);
  stage.expectFailure(victim, fault);
  victim.storage.failOperation(n, fault);
  return `disk operation ${n} from now fails on node ${victim.id}: ${fault}`;
}

export const failedWrite: Fault = (stage) => faultAt(stage, 'error');
export const shortWrite: Fault = (stage) => faultAt(stage, 'short');

/** Stops all files from growing for a while, or fails a single operation for lack of space. */
export const fullDisk: Fault = (stage) => {
  const victim = pickImportant(stage);
  if (victim === null) return null;
  if (stage.chance.chance(0.2)) return faultAt(stage, 'full');
  const ms = FULL_TIMES * span(stage);
  stage.expectFailure(victim, 'full');
  victim.limit(1);
  stage.later(ms, () => victim.limit(-1));
  return `the disk of node ${victim.id} is full for ${ms.toFixed(0)} ms`;
};

export const powerLoss: Fault = (stage) => faultAt(stage, 'power-loss');

function pickToLose(stage: Stage, mayLose = (replica: Replica) => stage.atlas.mayLose(replica)): Replica | null {
  const sound = stage.replicas.filter(mayLose);
  return sound.length === 0 || stage.chance.chance(0.7) ? null : stage.chance.pick(sound);
}

/** Crashes a node and flips bits in log data that it had acknowledged. The node must detect the corruption. */
export const bitRot: Fault = (stage) => {
  const victim = pickToLose(stage);
  if (victim === null) return null;
  stage.atlas.lose(victim);
  const seed = stage.chance.seed();
  stage.fell(victim, 'power', span(stage));
  stage.task(async () => {
    if (victim.rot(seed) === '') stage.atlas.regain(victim);
  });
  return `bits flip in the log of node ${victim.id}`;
};

/**
 * Restarts a node with an empty disk. It has lost its votes and entries, so it must never vote or acknowledge again.
 */
export const emptiedDisk: Fault = (stage) => {
  const { atlas, chance, options } = stage;
  const isCruel = options.placeEveryMs > 0 && chance.chance(0.3);
  const victim = pickToLose(stage, (replica) => (isCruel ? atlas.mayEmpty(replica) : atlas.mayLose(replica)));
  if (victim === null) return null;
  const shards = atlas.empty(victim);
  stage.fell(victim, 'power', span(stage));
  victim.wipe();
  stage.report({ event: 'disk-emptied', lostShards: shards.length });
  return `the disk of node ${victim.id} is wiped${shards.length === 0 ? '' : `; shards ${shards} are lost`}`;
};

/**
 * Works in two steps. First it stops a node and copies its data directory. A later injection restores the copy, once
 * all peers have recorded a newer incarnation of the node.
 */
export const oldFolder: Fault = (stage) => {
  const { atlas, chance } = stage;
  const sound = stage.replicas.filter((replica) => replica.node !== null && atlas.mayLose(replica));
  const members = atlas.agreed === null ? [] : atlas.membersOf(atlas.agreed);
  const othersOf = (one: Replica) => members.filter((other) => other !== one && !other.emptied);
  const missed = sound.filter((replica) => replica.isMissedBy(othersOf(replica)));
  const fresh = sound.filter((replica) => !replica.hasCopy);
  const [old] = missed;
  const victim = old ?? (fresh.length === 0 ? null : chance.pick(fresh));
  if (victim === null) return null;
  stage.fell(victim, chance.pick(['power', 'process']), span(stage));
  if (old === undefined) {
    stage.task(async () => victim.copyFolder());
    return `the data directory of node ${victim.id} is copied`;
  }
  atlas.lose(old);
  stage.task(async () => old.putBack());
  stage.report({ event: 'old-copy-restored' });
  return `the data directory of node ${old.id} is rolled back to an older copy`;
};
