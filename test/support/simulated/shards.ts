// Helpers that drive and inspect the shards of a simulated cluster.
import assert from 'node:assert/strict';
import type { RaftDriver } from '../../../ts/host/group.js';
import type { PendingRequest } from '../../../ts/kv/pending.js';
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

/** Runs the simulation until `condition` is true, and lets promises settle after each millisecond. */
export async function until(sim: Simulation, is: () => boolean, what: string, ms = 20_000): Promise<void> {
  const end = sim.time.now() + ms;
  while (!is()) {
    if (sim.time.now() > end) throw new Error(`timed out after ${ms} ms waiting for: ${what}\n${sim.describe()}`);
    sim.run(1);
    await new Promise(setImmediate);
  }
}

/** Runs the simulation for `ms`, and lets promises settle after each millisecond. */
export async function pass(sim: Simulation, ms: number): Promise<void> {
  const end = sim.time.now() + ms;
  await until(sim, () => sim.time.now() >= end, 'time to pass', ms + 1_000);
}

/** Returns the node's replica of the group, or undefined if it has none. */
export function groupAt(sim: Simulation, at: number, id: number): RaftDriver<PendingRequest> | undefined {
  return sim.process(at).host?.groups.find((group) => group.id === id);
}

/** Stops the node's replica from applying entries. It still receives them. Returns a function that resumes apply. */
export function holdApply(sim: Simulation, at: number, id: number): () => void {
  const group = groupAt(sim, at, id);
  assert.ok(group !== undefined);
  group.applier.pause();
  return () => {
    group.applier.resume();
    group.schedule();
  };
}

/** Sends a placement request to a node, and returns the resulting configuration. Throws if the response is an error. */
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
  await until(sim, () => answer !== null, `a response to ${request.type}`);
  if (answer instanceof Error) throw answer;
  assert.ok(answer !== null);
  return answer;
}

export const base64 = (text: string): string => Buffer.from(text).toString('base64');

/** Sets the group id in the frame's header, in place, and returns the frame. */
export function of(group: number, frame: Buffer): Buffer {
  frame.writeUInt32LE(group, 4);
  return frame;
}
