// Faults of a node's process: crashes, pauses and clock jumps.
import { EraftError } from '../../../ts/base/errors.js';
import type { RaftNode } from '../../../ts/raft/index.js';
import type { Replica } from '../replica.js';
import { type Fault, pickImportant, pickRunning, span } from './stage.js';

/** Crashes one node, or sometimes several or all. Sometimes crashes them again just after they restart. */
export const crash: Fault = (stage) => {
  const first = pickImportant(stage);
  if (first === null) return null;
  const c = stage.chance;
  const all = stage.replicas.filter((replica) => replica.running);
  const more = c.chance(0.8) ? [] : c.chance(0.5) ? all : c.subset(all, 0.5);
  const victims = [...new Set([first, ...more])];
  const how = c.chance(0.8) ? 'power' : 'process';
  const again = c.chance(0.3);
  for (const victim of victims) {
    const ms = span(stage);
    stage.fell(victim, how, ms);
    if (again)
      stage.later(ms + c.exponential(5 * stage.options.diskMs), () => stage.fell(victim, 'power', span(stage)));
  }
  return `nodes ${victims.map(({ id }) => id)} go down (mode: ${how})${again ? ', and crash again during startup' : ''}`;
};

/**
 * Keeps one node down while the others restart, as in an upgrade, and compact their logs. The entries that the node
 * needs next are then gone, so it needs a snapshot.
 */
export const outrun: Fault = (stage) => {
  const { chance, options } = stage;
  const victim = pickRunning(stage);
  if (victim === null || stage.replicas.length < 3) return null;
  const rest = stage.replicas.filter((replica) => replica !== victim);
  const away = options.electionTimeoutMs * chance.between(6, 12);
  stage.fell(victim, 'power', away);
  for (const replica of rest) {
    const gone = away * chance.between(0.1, 0.2);
    stage.later(gone, () => stage.fell(replica, 'process', chance.exponential(options.electionTimeoutMs * 0.1)));
    for (const share of [0.6, 0.8, 1]) stage.later(away * share, () => compact(replica));
  }
  return `node ${victim.id} is down for ${away.toFixed(0)} ms while the others restart and compact their logs`;
};

/** Takes a snapshot and compacts the log, as `eraft snapshot` does. */
function compact(replica: Replica): void {
  if (!replica.running) return;
  replica.node?.service.snapshots.compact().catch((error: unknown) => {
    if (!EraftError.is(error)) throw error;
  });
}

const AMBUSH_MS = 2_000;

/** Waits for a node to start an activity that takes several disk operations, and cuts its power during it. */
export const ambush: Fault = (stage) => {
  const { diskMs } = stage.options;
  const end = stage.now() + AMBUSH_MS;
  const look = (): void => {
    const victim = stage.replicas.find(({ running, raft }) => running && isBusy(raft));
    if (victim !== undefined) {
      stage.later(stage.chance.exponential(3 * diskMs), () => stage.fell(victim, 'power', span(stage)));
    } else if (stage.now() < end) stage.later(2 * diskMs + 0.5, look);
  };
  look();
  return 'the next node that installs a snapshot or campaigns loses power';
};

function isBusy(raft: RaftNode | null): boolean {
  return raft !== null && (raft.installing || raft.role === 'candidate');
}

export const pause: Fault = (stage) => {
  const victim = pickImportant(stage);
  if (victim?.clock == null || victim.clock.paused) return null;
  const { clock } = victim;
  const ms = span(stage);
  clock.pause();
  stage.later(ms, () => {
    if (victim.clock === clock) victim.resume();
  });
  return `node ${victim.id} is paused for ${ms.toFixed(0)} ms`;
};

export const jump: Fault = (stage) => {
  const victim = pickRunning(stage);
  const ms = stage.chance.exponential(stage.options.electionTimeoutMs * 3);
  victim?.clock?.jump(ms);
  return victim === null ? null : `the clock of node ${victim.id} jumps by ${ms.toFixed(0)} ms`;
};
