import { FRAME } from '../../../ts/proto/frame.js';
import type { MembersRequest } from '../../../ts/proto/members.js';
import { type Answer, membersFrame, readAnswer } from '../../support/simulated/frames.js';
import type { Stage } from '../faults/stage.js';
import type { Replica } from '../replica.js';

const PATIENCE_MS = 2_000;

/** Asks the leader for a change of members. `done` is called as by `askAt`. */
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
 * Gives a node a frame of a client. `done` is called once, with null when there is no answer in time; from then on nobody wants it any
 * more.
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
      // What a process says while it ends may come before its storage is closed, or not: no seed decides that.
      const isEnding = to?.node == null;
      if (answer[0] !== FRAME.leader && !isEnding) finish(answer); // that is told, not asked for
    },
  };
  to?.clock?.poll(() => to.node?.service.handle(frame, asker));
  stage.later(patienceMs, () => finish(null));
}
