import type { Clock } from '../../base/clock.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import {
  type Compaction,
  decodeCompactReply,
  decodeCompactRequest,
  encodeCompactReply,
  encodeCompactRequest,
} from '../../proto/backup-frames.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { InternalClient } from '../internal-client.js';
import type { PendingRequest } from '../pending-request.js';
import type { SnapshotProvider } from './snapshot-stream.js';

/** How long a job's result is kept after it was last polled. */
const JOB_RETENTION_MS = 60_000;

interface Job {
  lastPolledAt: number;
  status: Compaction;
}

interface CompactionHandlerDeps {
  readonly cluster: ClusterView;
  readonly clock: Clock;
  readonly client: InternalClient;
  readonly snapshots: SnapshotProvider;
}

/**
 * Handles an operator's request to make every node take a snapshot and compact its Raft log. The client chooses a job
 * id, and repeats the request with that id to poll for the result.
 */
export class CompactionHandler {
  readonly #deps: CompactionHandlerDeps;
  readonly #jobs = new Map<number, Job>();

  constructor(deps: CompactionHandlerDeps) {
    this.#deps = deps;
  }

  /** A peer or a direct client gets only this node's result. Other clients get the results of all nodes. */
  handle(frame: Uint8Array, pending: PendingRequest): void {
    const jobId = decodeCompactRequest(frameBody(frame));
    const respond = (results: readonly Compaction[]): void =>
      pending.reply(encodeCompactReply(results, pending.group, pending.requestId));
    if (pending.isLeaderOnly) respond([this.#pollLocal(jobId)]);
    else void this.#pollAllNodes(jobId, pending.peerTimeoutMs(this.#deps.clock.now())).then(respond);
  }

  /** Returns the state of the job on this node. Starts the job if its id is new. */
  #pollLocal(jobId: number): Compaction {
    const now = this.#deps.clock.now();
    const existing = this.#jobs.get(jobId);
    if (existing !== undefined) {
      existing.lastPolledAt = now;
      return existing.status;
    }
    const { id: node } = this.#deps.cluster.membership;
    const newJob: Job = { lastPolledAt: now, status: { node, state: 'running' } };
    this.#jobs.set(jobId, newJob);
    this.#deps.snapshots.compact().then(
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
  async #pollAllNodes(jobId: number, timeoutMs: number): Promise<readonly Compaction[]> {
    const { ids } = this.#deps.cluster.membership;
    const localId = this.#deps.cluster.nodeId;
    return await Promise.all(
      ids.map((id) => (id === localId ? this.#pollLocal(jobId) : this.#pollPeer(id, jobId, timeoutMs))),
    );
  }

  /** Discards the jobs that are no longer being polled. */
  tick(now: number): void {
    for (const [id, { lastPolledAt }] of this.#jobs) if (now - lastPolledAt > JOB_RETENTION_MS) this.#jobs.delete(id);
  }

  async #pollPeer(node: ReplicaId, jobId: number, timeoutMs: number): Promise<Compaction> {
    // A peer replies with a list that holds only its own status.
    const [status] = await this.#deps.client
      .requestFromPeer(node, encodeCompactRequest(jobId), FRAME.compactReply, decodeCompactReply, timeoutMs)
      .catch(() => []);
    return status ?? { node, state: 'unreachable' };
  }
}
