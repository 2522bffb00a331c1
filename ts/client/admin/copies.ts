// Backups and log compaction, and the helper through which all administrative requests are sent.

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
  /** A clock whose timers keep the process alive. */
  readonly deadlines: Clock;
  /** @throws EraftError if the store is closed. */
  demandOpen(): void;
}

/** Bounds of the interval at which the progress of a compaction is polled. */
const ASK_AGAIN_MS_MIN = 20;
const ASK_AGAIN_MS_MAX = 1_000;

/** Returns a backup as a stream of bytes. The stream reads one chunk ahead. */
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
  let replica = 0; // Zero until the first response names the node that produces the backup.
  const next = (part: number): Promise<BackupReply> =>
    ask(
      'the request for a backup chunk',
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
    // Cancel the unfinished backup without waiting. If the request is lost, the node releases the backup after a
    // timeout.
    if (!whole && replica !== 0) next(NO_PART).catch(() => undefined);
  }
}

/**
 * Makes every node take a snapshot and compact its log. Resolves when each node has finished, has failed or is
 * unreachable.
 */
export async function compactEverywhere(parts: CopyParts, o: CallOptions | undefined): Promise<readonly Compaction[]> {
  const ask = asker(parts, o);
  const job = idOf(parts);
  for (let waitMs = ASK_AGAIN_MS_MIN; ; waitMs = Math.min(2 * waitMs, ASK_AGAIN_MS_MAX)) {
    const request = encodeCompactRequest(job);
    const replicas = await ask(
      'the compaction request',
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

/**
 * Validates `options` and returns a function that sends administrative requests. The timeout applies to each request
 * separately, so an operation with many requests does not time out while it makes progress.
 */
export function asker(parts: CopyParts, o: CallOptions | undefined): Ask {
  demandNames('this call', o, CALL_NAMES);
  const signal = signalOf(o);
  const timeoutMs = timeoutOf(o?.timeoutMs, parts.timeoutMs);
  return async (what, kind, answerKind, frame, decode) => {
    parts.demandOpen();
    const deadline = parts.clock.now() + timeoutMs;
    // Pin the connection. Reconnecting to the leader would resend the request there and start the work twice.
    const leave = parts.channel.stay();
    return await parts.singles
      .ask({ frame, kind, answerKind, what, deadline, signal, generation: undefined, decode })
      .finally(leave);
  };
}

/** Returns a random nonzero integer below 2^53. */
function idOf({ random }: CopyParts): number {
  return 1 + Math.floor(random() * (Number.MAX_SAFE_INTEGER - 1));
}
