// The faults that are injected while a writer is running.
import { setTimeout as delay } from 'node:timers/promises';
import type { ManagedProcess } from '../lib/processes.js';
import type { FailoverSystem } from './systems.js';
import { measureWriteGap, type WriteGap } from './writer.js';

export const TRIALS = ['stop', 'rolling', 'kill'] as const;
export type Trial = (typeof TRIALS)[number];

const MEMBERS = [1, 2, 3];

const WARMUP_MS = 2_000;
/** The pause between a member's recovery and the next fault. A process supervisor would wait at least this long. */
const PAUSE_MS = 500;

/** Repeats a trial `count` times, and returns the write gap of each repetition. */
export async function runTrials(
  system: FailoverSystem,
  trial: Trial,
  count: number,
  rate: number,
): Promise<WriteGap[]> {
  const writer = system.startWriter(rate);
  const gaps: WriteGap[] = [];
  try {
    await delay(WARMUP_MS);
    for (let i = 0; i < count; i++) gaps.push(await TRIAL_RUNNERS[trial](system, writer));
  } finally {
    writer.kill();
    await writer.exited;
  }
  return gaps;
}

const TRIAL_RUNNERS: Readonly<Record<Trial, (system: FailoverSystem, writer: ManagedProcess) => Promise<WriteGap>>> = {
  stop: (system, writer) => takeDownLeader(system, writer, system.stop),
  kill: (system, writer) => takeDownLeader(system, writer, system.kill),
  rolling: (system, writer) =>
    measureWriteGap(writer, async () => {
      for (const member of MEMBERS) {
        await system.stop(member);
        await system.start(member);
        await delay(PAUSE_MS);
      }
    }),
};

async function takeDownLeader(
  system: FailoverSystem,
  writer: ManagedProcess,
  takeDown: (member: number) => Promise<void>,
): Promise<WriteGap> {
  const leader = await system.leaderId();
  const gap = await measureWriteGap(writer, () => takeDown(leader));
  await system.start(leader);
  await delay(PAUSE_MS);
  return gap;
}
