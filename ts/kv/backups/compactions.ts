import { type Compaction, decodeCompactReply, encodeCompactRequest } from '../../proto/backup-frames.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { KvContext } from '../context.js';
import type { Ask } from '../status/board.js';
import type { SnapshotDesk } from './snapshot-desk.js';

/** How long a job's result is kept after it was last polled. */
const IDLE_MS = 60_000;

interface Job {
  askedAt: number;
  found: Compaction;
}

/** Handles compaction requests, which make every node take a snapshot and compact its log. */
export class Compactions {
  readonly #context: KvContext;
  readonly #desk: SnapshotDesk;
  readonly #ask: Ask;
  readonly #jobs = new Map<number, Job>();

  constructor(context: KvContext, desk: SnapshotDesk, ask: Ask) {
    this.#context = context;
    this.#desk = desk;
    this.#ask = ask;
  }

  /** Returns the state of the job on this node. Starts the job if its id is new. */
  own(job: number): Compaction {
    const now = this.#context.clock.now();
    const known = this.#jobs.get(job);
    if (known !== undefined) {
      known.askedAt = now;
      return known.found;
    }
    const { id: node } = this.#context.host.membership;
    const begun: Job = { askedAt: now, found: { node, state: 'making' } };
    this.#jobs.set(job, begun);
    this.#desk.compact().then(
      ({ index, bytes }) => {
        begun.found = { node, state: 'made', index, bytes };
      },
      (error: Error) => {
        begun.found = { node, state: 'failed', problem: error.message };
      },
    );
    return begun.found;
  }

  /** Returns the state of the job on every node. Never rejects. */
  async everywhere(job: number, timeoutMs: number): Promise<readonly Compaction[]> {
    const { ids } = this.#context.host.membership;
    const here = this.#context.host.membership.id;
    return await Promise.all(ids.map((id) => (id === here ? this.own(job) : this.#of(id, job, timeoutMs))));
  }

  sweep(now: number): void {
    for (const [id, { askedAt }] of this.#jobs) if (now - askedAt > IDLE_MS) this.#jobs.delete(id);
  }

  #of(replica: ReplicaId, job: number, timeoutMs: number): Promise<Compaction> {
    const silent: Compaction = { node: replica, state: 'unreachable' };
    return new Promise((resolve) => {
      const reply = (frame: Uint8Array): void => {
        const [found] = frame[0] === FRAME.compactReply ? decodeCompactReply(frameBody(frame)) : [];
        resolve(found ?? silent);
      };
      if (!this.#ask(encodeCompactRequest(job), { alive: true, reply }, replica, timeoutMs)) resolve(silent);
    });
  }
}
