import { type Compaction, decodeCompactReply, encodeCompactRequest } from '../../proto/backup-frames.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { KvContext } from '../context.js';
import type { SendToPeer } from '../status/status-collector.js';
import type { SnapshotHandler } from './snapshot-handler.js';

/** How long a job's result is kept after it was last polled. */
const JOB_RETENTION_MS = 60_000;

interface Job {
  lastPolledAt: number;
  status: Compaction;
}

/**
 * Handles an operator's request to make every node take a snapshot and compact its Raft log. The client chooses a job
 * id, and repeats the request with that id to poll for the result.
 */
export class CompactionHandler {
  readonly #context: KvContext;
  readonly #snapshots: SnapshotHandler;
  readonly #sendToPeer: SendToPeer;
  readonly #jobs = new Map<number, Job>();

  constructor(context: KvContext, snapshots: SnapshotHandler, sendToPeer: SendToPeer) {
    this.#context = context;
    this.#snapshots = snapshots;
    this.#sendToPeer = sendToPeer;
  }

  /** Returns the state of the job on this node. Starts the job if its id is new. */
  pollLocal(jobId: number): Compaction {
    const now = this.#context.clock.now();
    const existing = this.#jobs.get(jobId);
    if (existing !== undefined) {
      existing.lastPolledAt = now;
      return existing.status;
    }
    const { id: node } = this.#context.multiRaft.membership;
    const newJob: Job = { lastPolledAt: now, status: { node, state: 'running' } };
    this.#jobs.set(jobId, newJob);
    this.#snapshots.compact().then(
      ({ index, bytes }) => {
        newJob.status = { node, state: 'done', index, bytes };
      },
      (error: Error) => {
        newJob.status = { node, state: 'failed', problem: error.message };
      },
    );
    return newJob.status;
  }

  /** Returns the state of the job on every node. Never rejects. */
  async pollAllNodes(jobId: number, timeoutMs: number): Promise<readonly Compaction[]> {
    const { ids } = this.#context.multiRaft.membership;
    const localId = this.#context.multiRaft.membership.id;
    return await Promise.all(
      ids.map((id) => (id === localId ? this.pollLocal(jobId) : this.#pollPeer(id, jobId, timeoutMs))),
    );
  }

  /** Discards the jobs that are no longer being polled. */
  sweep(now: number): void {
    for (const [id, { lastPolledAt }] of this.#jobs) if (now - lastPolledAt > JOB_RETENTION_MS) this.#jobs.delete(id);
  }

  #pollPeer(node: ReplicaId, jobId: number, timeoutMs: number): Promise<Compaction> {
    const unreachableStatus: Compaction = { node, state: 'unreachable' };
    return new Promise((resolve) => {
      // A peer replies with a list that holds only its own status. Any other frame is an error.
      const reply = (frame: Uint8Array): void => {
        const [status] = frame[0] === FRAME.compactReply ? decodeCompactReply(frameBody(frame)) : [];
        resolve(status ?? unreachableStatus);
      };
      // `alive: true` says that this requester never disconnects.
      if (!this.#sendToPeer(encodeCompactRequest(jobId), { alive: true, reply }, node, timeoutMs))
        resolve(unreachableStatus);
    });
  }
}
