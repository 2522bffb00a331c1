// Helpers that change the membership of a simulated cluster. Their `build` parameter is the eraft version that a new
// node runs.
import assert from 'node:assert/strict';
import { BUILD } from '../../../ts/base/version.js';
import { toJoinResult } from '../../../ts/embed/join.js';
import type { JoinRequest, JoinResult } from '../../../ts/kv/kv-node.js';
import type { MembersReply, MembersRequest } from '../../../ts/proto/members.js';
import { errorCodeOrKind, membersFrame } from './frames.js';
import type { FrameClient, Simulation } from './simulation.js';

/**
 * Sends a membership request to the current leader, and retries until it succeeds, at most 60 times. Waits 200 ms of
 * virtual time between attempts, and calls `betweenRetries` every 10 ms during that wait.
 */
export function changeMembership(
  sim: Simulation,
  client: FrameClient,
  request: MembersRequest,
  betweenRetries = (): void => undefined,
): MembersReply {
  for (let attempt = 0; attempt < 60; attempt++) {
    const response = client.call(sim.waitForLeader(), membersFrame(request, /* deadlineMs */ 2_000));
    if (response.kind === 'members') return response.members;
    assert.ok(response.kind === 'error', errorCodeOrKind(response));
    assert.notEqual(response.error.code, 'ERAFT_BAD_REQUEST', response.error.message);
    for (let i = 0; i < 20; i++) {
      sim.run(10);
      betweenRetries();
    }
  }
  throw new Error(`the membership change never succeeded: ${JSON.stringify(request)}\n${sim.describe()}`);
}

/** The join request of a starting node, and the function that gives the node the cluster's answer. */
interface PendingJoin {
  readonly joiningNode: JoinRequest;
  readonly respond: (joined: JoinResult) => void;
}

/** Starts a new node, joins it to the cluster and returns its id. */
export function joinNode(sim: Simulation, client: FrameClient, build = BUILD): Promise<number> {
  return joinNodeWith(
    sim,
    async (joiningNode) => changeMembership(sim, client, { type: 'join', ...joiningNode }),
    build,
  );
}

/** Like `joinNode`, but `sendJoinRequest` delivers the join request to the cluster. */
export async function joinNodeWith(
  sim: Simulation,
  sendJoinRequest: (joiningNode: JoinRequest) => Promise<MembersReply>,
  build = BUILD,
): Promise<number> {
  // During startup, the node passes its join request to the callback, and then waits until `respond` is called.
  let started = Promise.resolve();
  const { joiningNode, respond } = await new Promise<PendingJoin>((resolve) => {
    const node = sim.addJoiningNode((joiningNode) => new Promise((respond) => resolve({ joiningNode, respond })));
    node.build = build;
    started = node.start();
  });
  const joined = toJoinResult(await sendJoinRequest(joiningNode), joiningNode);
  respond(joined);
  await started;
  return joined.id;
}
