// Sends administrative requests straight to a node's key-value service, bypassing the simulated client network.
import { FRAME } from '../../../ts/proto/frame.js';
import type { MembersRequest } from '../../../ts/proto/members.js';
import { type DecodedResponse, decodeResponse, membersFrame } from '../../support/simulated/frames.js';
import type { SimulationContext } from '../faults/context.js';
import type { SimulatedNode } from '../node.js';

const TIMEOUT_MS = 2_000;

/**
 * Sends a membership request to the leader of the meta group. Calls `done` once, with the response or with null after a
 * timeout. If there is no leader, the request times out.
 */
export function sendMembershipRequest(
  sim: SimulationContext,
  request: MembersRequest,
  done: (response: DecodedResponse | null) => void,
  timeoutMs = TIMEOUT_MS,
): void {
  const leader = sim.cluster.leader();
  const node = leader === 0 ? null : sim.cluster.node(leader);
  const onResponse = (response: Uint8Array | null): void => done(response === null ? null : decodeResponse(response));
  sendFrame(sim, node, membersFrame(request, timeoutMs), onResponse, timeoutMs);
}

/**
 * Delivers a request to a node. Calls `done` once, with the response or with null after a timeout. After that, the node
 * sees the connection as closed.
 */
export function sendFrame(
  sim: SimulationContext,
  target: SimulatedNode | null,
  frame: Uint8Array,
  done: (response: Uint8Array | null) => void,
  timeoutMs = TIMEOUT_MS,
): void {
  let alive = true;
  const finish = (response: Uint8Array | null): void => {
    if (!alive) return;
    alive = false;
    done(response);
  };
  const connection = {
    get alive(): boolean {
      return alive;
    },
    reply: (response: Uint8Array): void => {
      // Ignore responses from a stopping node: they race with the closing of its storage, and would make the run
      // nondeterministic. `kvNode` is the running node, and is cleared as soon as a stop begins.
      const isStopping = target?.kvNode == null;
      // byte 0 is the kind; a `leader` frame is not a response
      if (response[0] !== FRAME.leader && !isStopping) finish(response);
    },
  };
  // Runs the handler as an I/O callback in the poll phase of the node's simulated event loop. `clock` is null if the
  // node is down.
  target?.clock?.poll(() => target.kvNode?.service.handle(frame, connection));
  sim.schedule(timeoutMs, () => finish(null));
}
