// Helpers that drive and inspect the shards of a simulated cluster.
import assert from 'node:assert/strict';
import type { Requester } from '../../../ts/kv/requester.js';
import type { Replica } from '../../../ts/multiraft/replica.js';
import { decodeError } from '../../../ts/proto/connection-frames.js';
import { FRAME, frameBody } from '../../../ts/proto/frame.js';
import {
  decodeShardLayout,
  encodePlacementRequest,
  type PlacementRequest,
  type WireShardLayout,
} from '../../../ts/proto/placement.js';
import type { Simulation } from './simulation.js';

/** Runs the simulation until `condition` is true, and lets promises settle after each millisecond. */
export async function runUntilAsync(
  sim: Simulation,
  condition: () => boolean,
  description: string,
  ms = 20_000,
): Promise<void> {
  const end = sim.time.now() + ms;
  while (!condition()) {
    if (sim.time.now() > end)
      throw new Error(`timed out after ${ms} ms waiting for: ${description}\n${sim.describe()}`);
    sim.run(1);
    await new Promise(setImmediate);
  }
}

/** Runs the simulation for `ms`, and lets promises settle after each millisecond. */
export async function runForAsync(sim: Simulation, ms: number): Promise<void> {
  const end = sim.time.now() + ms;
  await runUntilAsync(sim, () => sim.time.now() >= end, 'time to pass', ms + 1_000);
}

/** Returns the node's replica of the group, or undefined if it has none. */
export function replicaOn(sim: Simulation, nodeId: number, groupId: number): Replica | undefined {
  return sim.node(nodeId).multiRaft?.replicas.find((replica) => replica.groupId === groupId);
}

/** Stops the node's replica from applying entries, but not from receiving them. Returns a function that undoes this. */
export function pauseApply(sim: Simulation, nodeId: number, groupId: number): () => void {
  const replica = replicaOn(sim, nodeId, groupId);
  assert.ok(replica !== undefined);
  replica.inspect().applier.pause();
  return () => {
    replica.inspect().applier.resume();
    // Have the node process the replica again, so that it applies the waiting entries.
    replica.schedule();
  };
}

/**
 * Sends a placement request, such as a shard split or move, to a node, and returns the resulting layout of all shards.
 * Throws if the response is an error. The request is forced unless it says otherwise.
 */
export async function requestPlacement(
  sim: Simulation,
  nodeId: number,
  request: PlacementRequest,
): Promise<WireShardLayout> {
  let response = null as WireShardLayout | Error | null;
  // Stands in for a client connection. The first byte of a frame is its kind.
  const requester: Requester = {
    alive: true,
    reply: (frame) => {
      if (frame[0] === FRAME.shardLayout) response = decodeShardLayout(frameBody(frame.slice()));
      else if (frame[0] === FRAME.error) response = decodeError(frameBody(frame));
    },
  };
  sim.kvNode(nodeId).service.handle(encodePlacementRequest({ ...{ force: true }, ...request }), requester);
  await runUntilAsync(sim, () => response !== null, `a response to ${request.type}`);
  if (response instanceof Error) throw response;
  assert.ok(response !== null);
  return response;
}

export const base64 = (text: string): string => Buffer.from(text).toString('base64');

/** Sets the group id in the frame's header, in place, and returns the frame. */
export function withGroup(groupId: number, frame: Buffer): Buffer {
  frame.writeUInt32LE(groupId, 4);
  return frame;
}
