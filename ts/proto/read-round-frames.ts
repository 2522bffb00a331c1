// The frame with the ReadIndex requests and replies of one node for another. Its head is an array of `ReadRound`
// structs (proto/peer.fbs), one for each group.

import type { ReadRoundMessage } from '../raft/messages.js';
import { putU32, putU64, u32At } from './integers.js';
import { PEER_FRAME, PEER_PREFIX_BYTES, sealPeerFrame } from './peer-frames.js';
import { malformed, readU64 } from './table-reader.js';

export const READ_ROUND_BYTES = 56;
export const READ_ROUNDS_PER_FRAME_MAX = 4_096;
const TYPE = { readRound: 1, readRoundReply: 2 } as const;

export interface GroupReadRound {
  readonly group: number;
  readonly message: ReadRoundMessage;
}

/** `rounds` must have at most `READ_ROUNDS_PER_FRAME_MAX` items. */
export function encodeReadRounds(rounds: readonly GroupReadRound[]): Uint8Array {
  // Use Node's buffer pool, because a separate allocation would cost more than the encoding itself.
  const { buffer, byteOffset, length } = Buffer.allocUnsafe(PEER_PREFIX_BYTES + rounds.length * READ_ROUND_BYTES);
  const frame = new Uint8Array(buffer, byteOffset, length).fill(0, 0, PEER_PREFIX_BYTES);
  let offset = PEER_PREFIX_BYTES;
  for (const { group, message } of rounds) {
    putU32(frame, offset, TYPE[message.type]);
    putU32(frame, offset + 4, group);
    putU64(frame, offset + 8, message.from);
    putU64(frame, offset + 16, message.to);
    putU64(frame, offset + 24, message.term);
    putU64(frame, offset + 32, message.session);
    putU64(frame, offset + 40, message.commit);
    putU64(frame, offset + 48, message.round);
    offset += READ_ROUND_BYTES;
  }
  return sealPeerFrame(frame, PEER_FRAME.readRounds, /* tail */ 0);
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeReadRounds(head: Uint8Array): GroupReadRound[] {
  if (head.length % READ_ROUND_BYTES !== 0 || head.length > READ_ROUNDS_PER_FRAME_MAX * READ_ROUND_BYTES)
    throw malformed(`${head.length} bytes are not a valid list of read rounds`);
  const rounds: GroupReadRound[] = [];
  for (let offset = 0; offset < head.length; offset += READ_ROUND_BYTES) {
    const type = u32At(head, offset);
    if (type !== TYPE.readRound && type !== TYPE.readRoundReply) throw malformed(`unknown read round type ${type}`);
    const message = {
      type: type === TYPE.readRound ? 'readRound' : 'readRoundReply',
      from: readU64(head, offset + 8),
      to: readU64(head, offset + 16),
      term: readU64(head, offset + 24),
      session: readU64(head, offset + 32),
      commit: readU64(head, offset + 40),
      round: readU64(head, offset + 48),
    } as const;
    rounds.push({ group: u32At(head, offset + 4), message });
  }
  return rounds;
}
