import { decodeBatchSummary } from '../../../ts/proto/command-batch.js';
import { decodeError } from '../../../ts/proto/connection-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../../../ts/proto/frame.js';
import { batchId, type WalSubmission } from '../disk-image.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/** The observed state of one batch: the commands that a client sends together, numbered within its session. */
interface BatchState {
  sendCount: number;
  /** The code with which the batch's only attempt was rejected as not applied. Empty if there was no such rejection. */
  rejectionCode: string;
  isLogged: boolean;
}

/**
 * A write that was rejected as "not applied" is never in any log, because its client relies on that outcome.
 *
 * After the first shard split, the rule is weaker: the write may be in a log, but must not be applied. It can reach the
 * log of a shard that no longer has its key, have no effect there, and be rejected afterwards.
 *
 * Only batches that were sent once are checked. With several attempts, a log entry cannot be attributed to one attempt.
 *
 * Source: docs/internals/protocol.md, "Errors".
 */
export class RejectedNotApplied implements Invariant {
  readonly #context: Pick<GroupContext, 'fail'>;
  readonly #batches = new Map<string, BatchState>(); // keyed by `group/session/sequence`
  readonly #requests = new WeakMap<object, Map<number, string>>(); // batch ids, by connection and request id
  #hasSplit = false;

  constructor(context: Pick<GroupContext, 'fail'>) {
    this.#context = context;
  }

  /** Called for each frame that a client sends to a node. Byte 0 of a frame is its kind. */
  onRequest(connection: object, frame: Uint8Array): void {
    if (frame[0] !== FRAME.write) return;
    const { session, sequence } = decodeBatchSummary(frameBody(frame));
    // A batch without a session has no id by which it could be found in a log.
    if (session === undefined) return;
    const { group, request } = readFrameHeader(frame);
    const id = `${group}/${batchId(session, sequence)}`;
    const batch = this.#getOrCreate(id);
    batch.sendCount++;
    batch.rejectionCode = '';
    let requests = this.#requests.get(connection);
    if (requests === undefined) {
      requests = new Map();
      this.#requests.set(connection, requests);
    }
    requests.set(request, id);
  }

  onResponse(connection: object, frame: Uint8Array): void {
    const { kind, request } = readFrameHeader(frame);
    const requests = this.#requests.get(connection);
    const id = requests?.get(request);
    if (requests === undefined || id === undefined) return;
    requests.delete(request);
    if (kind !== FRAME.error) return;
    const { code, outcome } = decodeError(frameBody(frame));
    const batch = this.#getOrCreate(id);
    // A gap in a session's sequence numbers is detected only during apply, so a batch that is rejected with
    // `ERAFT_SEQUENCE_GAP` is in the log although it has no effect.
    if (outcome !== 'not-applied' || code === 'ERAFT_SEQUENCE_GAP' || batch.sendCount > 1) return;
    batch.rejectionCode = code;
    this.#check(id, batch);
  }

  onSplit(): void {
    this.#hasSplit = true;
  }

  /** Called at the end of a run with several shards, for each batch that took effect. */
  onBatchApplied(id: string): void {
    const rejectionCode = this.#batches.get(id)?.rejectionCode;
    if (rejectionCode)
      this.#context.fail('RejectedNotApplied', `batch ${id} was rejected with ${rejectionCode}, but was applied`);
  }

  /** Called when a replica submits entries to its WAL. */
  onSubmit({ group }: TrackedReplica, { batches }: WalSubmission): void {
    if (this.#hasSplit) return;
    for (const sessionBatchId of batches) {
      const id = `${group}/${sessionBatchId}`;
      const batch = this.#getOrCreate(id);
      if (batch.isLogged) continue;
      batch.isLogged = true;
      this.#check(id, batch);
    }
  }

  #check(id: string, { rejectionCode, isLogged }: BatchState): void {
    if (rejectionCode === '' || !isLogged) return;
    this.#context.fail('RejectedNotApplied', `batch ${id} was rejected with ${rejectionCode}, but is in a log`);
  }

  #getOrCreate(id: string): BatchState {
    let batch = this.#batches.get(id);
    if (batch === undefined) {
      batch = { sendCount: 0, rejectionCode: '', isLogged: false };
      this.#batches.set(id, batch);
    }
    return batch;
  }
}
