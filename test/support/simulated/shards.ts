// Shards of a simulated cluster, asked for and looked at.
import assert from 'node:assert/strict';
import type { Group } from '../../../ts/host/group.js';
import type { Pending } from '../../../ts/kv/pending.js';
import type { Requester } from '../../../ts/kv/requester.js';
import { decodeError } from '../../../ts/proto/control-frames.js';
import { FRAME, frameBody } from '../../../ts/proto/frame.js';
import {
  type Configuration,
  decodeConfiguration,
  encodePlacementRequest,
  type PlacementRequest,
} from '../../../ts/proto/placement.js';
import type { Simulation } from './simulation.js';

/** Lets time pass, and promises go on, until `is` true. */
export async function until(sim: Simulation, is: () => boolean, what: string, ms = 20_000): Promise<void> {
  const end = sim.time.now() + ms;
  while (!is()) {
    if (sim.time.now() > end) throw new Error(`not within ${ms} ms: ${what}\n${sim.describe()}`);
    sim.run(1);
    await new Promise(setImmediate);
  }
}

export async function pass(sim: Simulation, ms: number): Promise<void> {
  const end = sim.time.now() + ms;
  await until(sim, () => sim.time.now() >= end, 'some time', ms + 1_000);
}

/** As node `at` has it. */
export function groupAt(sim: Simulation, at: number, id: number): Group<Pending> | undefined {
  return sim.process(at).host?.groups.find((group) => group.id === id);
}

/** That node has the log of the group, and applies nothing of it until the end is called. */
export function holdApply(sim: Simulation, at: number, id: number): () => void {
  const group = groupAt(sim, at, id);
  assert.ok(group !== undefined);
  group.applier.hold();
  return () => {
    group.applier.release();
    group.wake();
  };
}

export async function place(sim: Simulation, to: number, request: PlacementRequest): Promise<Configuration> {
  let answer = null as Configuration | Error | null;
  const requester: Requester = {
    alive: true,
    reply: (frame) => {
      if (frame[0] === FRAME.configuration) answer = decodeConfiguration(frameBody(frame.slice()));
      else if (frame[0] === FRAME.error) answer = decodeError(frameBody(frame));
    },
  };
  sim.node(to).service.handle(encodePlacementRequest(request), requester);
  await until(sim, () => answer !== null, `an answer to ${request.what}`);
  if (answer instanceof Error) throw answer;
  assert.ok(answer !== null);
  return answer;
}

export const base64 = (text: string): string => Buffer.from(text).toString('base64');

/** The same frame for another group. */
export function of(group: number, frame: Buffer): Buffer {
  frame.writeUInt32LE(group, 4);
  return frame;
}
