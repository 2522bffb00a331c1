// The faults that are injected while a writer is running.
import { setTimeout as delay } from 'node:timers/promises';
import type { Child } from '../lib/processes.js';
import type { FailoverSystem } from './systems.js';
import { type Gap, gapDuring } from './writes.js';

export const TRIALS = ['stop', 'rolling', 'kill'] as const;
export type Trial = (typeof TRIALS)[number];

const MEMBERS = [1, 2, 3];

const WARMUP_MS = 2_000;
/** The pause between a member's recovery and the next fault. A process supervisor would wait at least this long. */
const REST_MS = 500;

/** Repeats a trial `count` times, and returns the write gap of each repetition. */
export async function repeat(system: FailoverSystem, trial: Trial, times: number, rate: number): Promise<Gap[]> {
  const writer = system.write(rate);
  const gaps: Gap[] = [];
  try {
    await delay(WARMUP_MS);
    for (let i = 0; i < times; i++) gaps.push(await ONCE[trial](system, writer));
  } finally {
    writer.kill();
    await writer.ended;
  }
  return gaps;
}

const ONCE: Readonly<Record<Trial, (system: FailoverSystem, writer: Child) => Promise<Gap>>> = {
  stop: (system, writer) => loseLeader(system, writer, system.stop),
  kill: (system, writer) => loseLeader(system, writer, system.kill),
  rolling: (system, writer) =>
    gapDuring(writer, async () => {
      for (const member of MEMBERS) {
        await system.stop(member);
        await system.start(member);
        await delay(REST_MS);
      }
    }),
};

async function loseLeader(system: FailoverSystem, writer: Child, end: (member: number) => Promise<void>): Promise<Gap> {
  const leader = await system.leader();
  const gap = await gapDuring(writer, () => end(leader));
  await system.start(leader);
  await delay(REST_MS);
  return gap;
}
