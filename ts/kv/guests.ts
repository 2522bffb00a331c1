// The door for those who call at the port of the replicas, and are none yet.
import { EraftError } from '../base/errors.js';
import { encodeError } from '../proto/control-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../proto/frame.js';
import { decodeMembersRequest } from '../proto/members.js';
import { malformed } from '../proto/table.js';
import type { Guest } from '../transport/network.js';
import { type AccessPolicy, identify } from './access.js';
import { needsOfFrame } from './frame-needs.js';
import type { Requester } from './requester.js';

interface Service {
  readonly access: AccessPolicy;
  handle(frame: Uint8Array, from: Requester): void;
}

/** It may ask to belong to the cluster, and nothing else. @throws EraftError ERAFT_BAD_REQUEST */
export function serveGuest(service: Service, frame: Uint8Array, guest: Guest): void {
  const { kind, group, request } = readFrameHeader(frame);
  const asked = kind === FRAME.members ? decodeMembersRequest(frameBody(frame)) : undefined;
  if (asked?.what !== 'join') throw malformed('a question that only clients may ask');
  const refusal = guest.node ? refusalOfNode(guest.node, asked.id) : refusalOfAnybody(service, frame);
  if (refusal !== undefined) {
    guest.answer(encodeError(refusal, group, request));
    return;
  }
  service.handle(frame, {
    get alive() {
      return guest.alive;
    },
    reply: (said) => {
      if (said[0] !== FRAME.leader) guest.answer(said); // that is for whoever stays
    },
  });
}

/** A certificate lets its holder join as the node that it names, and as no other. */
function refusalOfNode(node: number, asked: number | undefined): EraftError | undefined {
  if (asked === node) return undefined;
  return new EraftError(
    'ERAFT_TLS',
    `the caller's certificate is that of node ${node}, and it asks to join as another`,
  );
}

function refusalOfAnybody({ access }: Service, frame: Uint8Array): EraftError | undefined {
  const caller = identify(access, 'peer');
  return EraftError.is(caller) ? caller : caller.refusal(needsOfFrame, frame);
}
