// Copies of everything, for those who look after a cluster: backups, and snapshots that let logs be cut.

import { ReadableStream } from 'node:stream/web';
import type { Clock } from '../../base/clock.js';
import {
  type BackupReply,
  type Compaction,
  decodeBackupReply,
  decodeCompactReply,
  encodeBackupRequest,
  encodeCompactRequest,
  NO_PART,
} from '../../proto/backup-frames.js';
import { FRAME } from '../../proto/frame.js';
import type { CallOptions } from '../key-value.js';
import { CALL_NAMES, demandNames, signalOf, timeoutOf } from '../options.js';
import type { PipelineParts } from '../pipeline-parts.js';
import type { SingleRequests } from '../single-request.js';

export interface CopyParts extends PipelineParts {
  readonly singles: SingleRequests;
  /** Its timers keep the process alive. */
  readonly deadlines: Clock;
  /** @throws EraftError once the store is closed */
  demandOpen(): void;
}

/** Between two questions whether all replicas are done. */
const ASK_AGAIN_MS_MIN = 20;
const ASK_AGAIN_MS_MAX = 1_000;

/** The bytes of a backup, read ahead by one part. */
export function backupStream(parts: CopyParts, o: CallOptions | undefined): ReadableStream<Uint8Array> {
  const bytes = backupBytes(parts, o);
  return new ReadableStream<Uint8Array>({
    async pull(controller) {
      const { value, done } = await bytes.next();
      if (done === true) controller.close();
      else controller.enqueue(value);
    },
    async cancel() {
      await bytes.return();
    },
  });
}

async function* backupBytes(parts: CopyParts, o: CallOptions | undefined): AsyncGenerator<Uint8Array, void, undefined> {
  const ask = asker(parts, o);
  const backup = idOf(parts);
  let replica = 0; // whoever is asked first
  const next = (part: number): Promise<BackupReply> =>
    ask(
      'a part of the backup',
      FRAME.backup,
      FRAME.backupPart,
      encodeBackupRequest({ backup, replica, part }),
      (body) => {
        const reply = decodeBackupReply(body);
        return { ...reply, data: reply.data.slice() };
      },
    );
  let whole = false;
  try {
    for (let part = 0; ; part++) {
      const reply = await next(part);
      replica = reply.replica;
      whole = reply.data.length === 0;
      if (whole) return;
      yield reply.data;
    }
  } finally {
    // Not waited for: if it gets lost, the replica lets go by itself a little later.
    if (!whole && replica !== 0) next(NO_PART).catch(() => undefined);
  }
}

/** Has every replica make a snapshot and cut its log behind it; resolves when each has, has failed, or cannot be reached. */
export async function compactEverywhere(parts: CopyParts, o: CallOptions | undefined): Promise<readonly Compaction[]> {
  const ask = asker(parts, o);
  const job = idOf(parts);
  for (let waitMs = ASK_AGAIN_MS_MIN; ; waitMs = Math.min(2 * waitMs, ASK_AGAIN_MS_MAX)) {
    const request = encodeCompactRequest(job);
    const replicas = await ask(
      'the request for snapshots',
      FRAME.compact,
      FRAME.compacted,
      request,
      decodeCompactReply,
    );
    if (replicas.every(({ state }) => state !== 'making')) return replicas;
    await new Promise<void>((resolve) => parts.deadlines.after(waitMs, resolve));
  }
}

export type Ask = <T>(
  what: string,
  kind: number,
  answerKind: number,
  frame: Uint8Array,
  decode: (body: Uint8Array) => T,
) => Promise<T>;

/** Each question has the whole time: what goes on is not given up. */
export function asker(parts: CopyParts, o: CallOptions | undefined): Ask {
  demandNames('this call', o, CALL_NAMES);
  const signal = signalOf(o);
  const timeoutMs = timeoutOf(o?.timeoutMs, parts.timeoutMs);
  return async (what, kind, answerKind, frame, decode) => {
    parts.demandOpen();
    const deadline = parts.clock.now() + timeoutMs;
    // A client that went to the leader now would ask again there, and the work would be begun twice.
    const leave = parts.channel.stay();
    return await parts.singles
      .ask({ frame, kind, answerKind, what, deadline, signal, generation: undefined, decode })
      .finally(leave);
  };
}

/** Below 2^53, and not 0. */
function idOf({ random }: CopyParts): number {
  return 1 + Math.floor(random() * (Number.MAX_SAFE_INTEGER - 1));
}
