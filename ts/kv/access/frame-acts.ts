// Recognizes administrative actions among client frames, and writes their outcomes to the audit log.
import { jsonBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { decodeBackupRequest, decodeCompactRequest } from '../../proto/backup-frames.js';
import { decodeError } from '../../proto/control-frames.js';
import { FRAME, frameBody, readRequestId } from '../../proto/frame.js';
import { decodeMembersRequest } from '../../proto/members.js';
import { decodePlacementRequest } from '../../proto/placement.js';
import { isSystemRequest } from '../../proto/system-frames.js';
import { decodeUsersRequest, tokenIdFromHash, type UsersRequest } from '../../proto/users.js';
import type { Caller } from './access.js';
import type { Act } from './audit.js';

/** Tracks the administrative actions of one connection until their responses are sent. */
export class FrameActs {
  readonly #open = new Map<number, (outcome: string) => void>();
  /** Clients poll a compaction job until it finishes. Only the first request is audited. */
  #compaction = -1;

  get isEmpty(): boolean {
    return this.#open.size === 0;
  }

  /** Called before a request frame is served. */
  begin(caller: Caller, frame: Uint8Array): void {
    try {
      const act = this.#actOf(caller, frame);
      if (act !== undefined) this.#open.set(readRequestId(frame), caller.acts(act));
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      this.#open.set(readRequestId(frame), caller.acts({ act: 'unreadable', details: { kind: frame[0] } }));
    }
  }

  /** Logs the outcome if `response` completes an audited action, and returns whether it does. */
  end(answer: Uint8Array): boolean {
    if (this.isEmpty) return false;
    const request = readRequestId(answer);
    this.#open.get(request)?.(answer[0] === FRAME.error ? decodeError(frameBody(answer)).code : 'ok');
    return this.#open.delete(request);
  }

  /**
   * Logs all pending actions with the outcome `unknown`. The caller has disconnected, but the actions may still
   * complete.
   */
  abandon(): void {
    for (const tell of this.#open.values()) tell('unknown');
    this.#open.clear();
  }

  #actOf(caller: Caller, frame: Uint8Array): Act | undefined {
    switch (frame[0]) {
      case FRAME.members: {
        const request = decodeMembersRequest(frameBody(frame));
        return changeOf(request.type === 'limits' ? 'shards' : 'nodes', request, 'list');
      }
      case FRAME.placement: {
        const request = decodePlacementRequest(frameBody(frame));
        const readable = 'key' in request && { key: jsonBytes(Buffer.from(request.key, 'base64')) };
        return changeOf('shards', { ...request, ...readable }, 'shards');
      }
      case FRAME.users:
        return actOfUsers(decodeUsersRequest(frameBody(frame)));
      case FRAME.backup:
        return decodeBackupRequest(frameBody(frame)).chunkIndex === 0 ? { act: 'backup' } : undefined;
      case FRAME.compact: {
        const before = this.#compaction;
        this.#compaction = decodeCompactRequest(frameBody(frame));
        return before === this.#compaction ? undefined : { act: 'snapshot' };
      }
      case FRAME.write: {
        const { authenticated, admin } = caller.whoami;
        return authenticated && admin && isSystemRequest(FRAME.write, frameBody(frame))
          ? { act: 'rows.write' }
          : undefined;
      }
      default:
        return undefined;
    }
  }
}

/** Returns the audit action for a request, or undefined if its operation is `readOnlyOperation`. */
function changeOf(subject: string, { type, ...details }: { readonly type: string }, question: string): Act | undefined {
  return type === question ? undefined : { act: `${subject}.${type}`, details };
}

function actOfUsers(request: UsersRequest): Act | undefined {
  if (!('change' in request)) return undefined;
  const { type, change: _, hash, ...details } = { hash: '', ...request };
  return { act: `users.${type}`, details: hash === '' ? details : { ...details, id: tokenIdFromHash(hash) } };
}
