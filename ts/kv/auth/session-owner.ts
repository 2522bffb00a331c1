// Records in the log which user a session belongs to, so that one user cannot evict the sessions of the others.
import { createHash } from 'node:crypto';
import {
  COMMAND,
  createCommand,
  decodeBatchSummary,
  hasCommandKind,
  replaceCommands,
} from '../../proto/command-batch.js';
import { FRAME_HEADER_BYTES, frameBody } from '../../proto/frame.js';
import { type Requester, userOf } from '../requester.js';
import { UNRESTRICTED } from './access-control.js';

const EMPTY = new Uint8Array(0);
const REGISTER = [COMMAND.register];

/**
 * Returns a write frame unchanged, unless it registers a session for a user. A registration is encoded again with the
 * user as the session's owner, whichever owner the client has named.
 *
 * @throws EraftError ERAFT_BAD_REQUEST
 */
export function withSessionOwner(frame: Uint8Array, requester: Requester): Uint8Array {
  const name = userOf(requester);
  if (name === undefined || name === UNRESTRICTED.name) return frame;
  const body = frameBody(frame);
  // The leader rejects a register command that is not alone.
  if (!hasCommandKind(body, REGISTER) || decodeBatchSummary(body).headerCount !== 1) return frame;
  // A 48-bit hash of the name. It is never zero, which would be encoded like a session without an owner.
  const owner = 1 + createHash('sha256').update(name).digest().readUIntLE(0, 6);
  const register = createCommand(COMMAND.register, EMPTY, EMPTY, { owner });
  return Buffer.concat([frame.subarray(0, FRAME_HEADER_BYTES), replaceCommands(body, [register])]);
}
