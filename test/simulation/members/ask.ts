import { FRAME } from '../../../ts/proto/frame.js';
import type { MembersRequest } from '../../../ts/proto/members.js';
import { type Answer, membersFrame, readAnswer } from '../../support/simulated/frames.js';
import type { Stage } from '../faults/stage.js';
import type { Replica } from '../replica.js';

const PATIENCE_MS = 2_000;

/** Sends a membership request to the leader. Calls `done` once, with null after a timeout. */
export function ask(
  stage: Stage,
  request: MembersRequest,
  done: (answer: Answer | null) => void,
  patienceMs = PATIENCE_MS,
): void {
  const leader = stage.cluster.leader();
  const node = leader === 0 ? null : stage.cluster.process(leader);
  const heard = (answer: Uint8Array | null): void => done(answer === null ? null : readAnswer(answer));
  askAt(stage, node, membersFrame(request, patienceMs), heard, patienceMs);
}

/**
 * Delivers a client frame to a node. Calls `done` once, with null after a timeout, and then treats the connection as
 * closed.
 */
export function askAt(
  stage: Stage,
  to: Replica | null,
  frame: Uint8Array,
  done: (answer: Uint8Array | null) => void,
  patienceMs = PATIENCE_MS,
): void {
  let alive = true;
  const finish = (answer: Uint8Array | null): void => {
    if (!alive) return;
    alive = false;
    done(answer);
  };
  const asker = {
    get alive(): boolean {
      return alive;
    },
    reply: (answer: Uint8Array): void => {
      // Ignore responses from a stopping process. They race with the closing of its storage, which is not
      // deterministic.
      const isEnding = to?.node == null;
      if (answer[0] !== FRAME.leader && !isEnding) finish(answer); // a leader frame is only a notification
    },
  };
  to?.clock?.poll(() => to.node?.service.handle(frame, asker));
  stage.later(patienceMs, () => finish(null));
}
