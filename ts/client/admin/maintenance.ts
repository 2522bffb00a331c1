// Backups and log compaction, and the class through which all administrative requests are sent.

import { ReadableStream } from 'node:stream/web';
import type { Clock, Random } from '../../base/clock.js';
import {
  type BackupReply,
  type BackupRequest,
  type Compaction,
  decodeBackupReply,
  decodeCompactReply,
  encodeBackupRequest,
  encodeCompactRequest,
} from '../../proto/backup-frames.js';
import { FRAME, META_GROUP } from '../../proto/frame.js';
import type { ClientLifecycle } from '../call.js';
import type { Channel } from '../channel.js';
import type { CallOptions } from '../key-value.js';
import { CALL_OPTION_NAMES, validateOptionNames, validateSignal, validateTimeout } from '../options.js';
import type { SingleRequests } from '../single-request.js';

/** Bounds of the interval at which the progress of a compaction is polled. */
const POLL_MS_MIN = 20;
const POLL_MS_MAX = 1_000;

/** Returns a backup as a stream of bytes. The stream reads one chunk ahead. */
export function backupStream(requests: AdminRequests, options: CallOptions | undefined): ReadableStream<Uint8Array> {
  const chunks = backupChunks(requests, options);
  return new ReadableStream<Uint8Array>({
    async pull(controller) {
      const { value, done } = await chunks.next();
      if (done === true) controller.close();
      else controller.enqueue(value);
    },
    async cancel() {
      await chunks.return();
    },
  });
}

async function* backupChunks(
  requests: AdminRequests,
  options: CallOptions | undefined,
): AsyncGenerator<Uint8Array, void, undefined> {
  const send = requests.sender(options);
  const backupId = requests.randomJobId();
  let node: number | undefined; // The first response names the node that produces the backup.
  const sendRequest = (request: BackupRequest): Promise<BackupReply> =>
    send('the request for a backup chunk', FRAME.backup, FRAME.backupChunk, encodeBackupRequest(request), (body) => {
      const reply = decodeBackupReply(body);
      // Copy the data, because `body` is valid only during this call.
      return { ...reply, data: reply.data.slice() };
    });
  let isComplete = false;
  try {
    for (let chunkIndex = 0; ; chunkIndex++) {
      const reply = await sendRequest({ action: 'fetch', backupId, node, chunkIndex });
      node = reply.node;
      // An empty chunk ends the backup.
      isComplete = reply.data.length === 0;
      if (isComplete) return;
      yield reply.data;
    }
  } finally {
    // If this request is lost, the node releases the backup after a timeout.
    if (!isComplete && node !== undefined) sendRequest({ action: 'cancel', backupId, node }).catch(() => undefined);
  }
}

/**
 * Makes every node take a snapshot and compact its log. Resolves when each node has finished, has failed or is
 * unreachable.
 */
export async function compactAllNodes(
  requests: AdminRequests,
  options: CallOptions | undefined,
): Promise<readonly Compaction[]> {
  const send = requests.sender(options);
  const jobId = requests.randomJobId();
  for (let waitMs = POLL_MS_MIN; ; waitMs = Math.min(2 * waitMs, POLL_MS_MAX)) {
    // The first request starts the compaction. Repeating it with the same job id polls the progress.
    const request = encodeCompactRequest(jobId);
    const results = await send(
      'the compaction request',
      FRAME.compact,
      FRAME.compactReply,
      request,
      decodeCompactReply,
    );
    if (results.every(({ state }) => state !== 'running')) return results;
    await requests.sleep(waitMs);
  }
}

/**
 * Sends `frame` and decodes the response. `description` names the request in error messages. `kind` and `responseKind`
 * are the `FRAME` types of the request and the response.
 */
export type SendAdminRequest = <T>(
  description: string,
  kind: number,
  responseKind: number,
  frame: Uint8Array,
  decode: (body: Uint8Array) => T,
) => Promise<T>;

export class AdminRequests {
  readonly #channel: Channel;
  readonly #singleRequests: SingleRequests;
  readonly #lifecycle: ClientLifecycle;
  readonly #keepAliveClock: Clock;
  readonly #random: Random;
  readonly #timeoutMs: number;

  constructor(
    channel: Channel,
    singleRequests: SingleRequests,
    lifecycle: ClientLifecycle,
    keepAliveClock: Clock,
    random: Random,
    timeoutMs: number,
  ) {
    this.#channel = channel;
    this.#singleRequests = singleRequests;
    this.#lifecycle = lifecycle;
    this.#keepAliveClock = keepAliveClock;
    this.#random = random;
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Validates `options` and returns a function that sends administrative requests. The timeout applies to each request
   * separately, so an operation with many requests does not time out while it makes progress.
   *
   * @param group - The Raft group that the requests address.
   */
  sender(options: CallOptions | undefined, group = META_GROUP): SendAdminRequest {
    validateOptionNames('this call', options, CALL_OPTION_NAMES);
    const signal = validateSignal(options);
    const timeoutMs = validateTimeout(options?.timeoutMs, this.#timeoutMs);
    return async (description, kind, responseKind, frame, decode) => {
      this.#lifecycle.assertOpen();
      const deadline = this.#keepAliveClock.now() + timeoutMs;
      // Keep the client from switching to the leader's connection during the request, because it would resend the
      // request there and start the work twice. It is still retried after a reconnect.
      const unpin = this.#channel.pinConnection();
      return await this.#singleRequests
        .send({ frame, kind, responseKind, group, description, deadline, signal, decode })
        .finally(unpin);
    };
  }

  /** Returns a random nonzero integer below 2^53. */
  randomJobId(): number {
    return 1 + Math.floor(this.#random() * (Number.MAX_SAFE_INTEGER - 1));
  }

  /** Waits between two polls of a job, and keeps the process alive. */
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#keepAliveClock.after(ms, resolve));
  }
}
