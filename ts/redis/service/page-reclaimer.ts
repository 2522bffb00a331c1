// Schedules the deletion of the pages that Redis collections have left behind. See page_reclamation.rs in native/core.
import type { Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { KiB } from '../../base/limits.js';
import type { ControlTurnTask, ServiceParts } from '../../kv/features.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import { encodeFrame, FRAME } from '../../proto/frame.js';

/** The time from a write to the sweep that it causes, and from a failed step to its retry. */
const SWEEP_DELAY_MS = 2_000;
/** After a step that finds less than this, the node pauses for `PAUSE_FACTOR` times as long as the search took. */
const PRODUCTIVE_BYTES_MIN = 64 * KiB;
const PAUSE_FACTOR = 50;
const PAUSE_MS_MAX = 2_000;
/** A search's response is `| bytes found u32 | cursor length u32 | next cursor | batch that deletes the pages |`. */
const RESPONSE_HEADER_BYTES = 8;

/** One pass over the pages of a shard. */
interface Sweep {
  readonly replica: ReplicaHandle;
  /** Where the next search continues. It is empty at the start and at the end of the sweep. */
  cursor: Uint8Array;
  dueAt: number;
}

type PageReclaimerDeps = Pick<ServiceParts, 'tags' | 'turns' | 'stateMachine' | 'clock' | 'client'>;

/**
 * Sweeps each shard that this node leads, if it has pages and was written since its last sweep began. A sweep that
 * finds nothing writes nothing, so an idle shard can quiesce. The shards alternate, one step at a time, which bounds
 * the work of the node however many there are.
 */
export class PageReclaimer implements ControlTurnTask {
  readonly #deps: PageReclaimerDeps;
  readonly #sweeps = new Map<ReplicaHandle, Sweep>();
  /** The applied index up to which a replica needs no further sweep. */
  readonly #sweptIndexes = new WeakMap<ReplicaHandle, number>();
  /** The sweep whose step is scheduled or running. */
  #current: Sweep | undefined;
  #timer: Timer | undefined;

  constructor(deps: PageReclaimerDeps) {
    this.#deps = deps;
  }

  onControlTurn(replica: ReplicaHandle): void {
    if (!isLeading(replica) || this.#sweptIndexes.get(replica) === replica.appliedIndex) return;
    if (this.#sweeps.has(replica)) return;
    this.#sweptIndexes.set(replica, replica.appliedIndex);
    if (!this.#deps.stateMachine.mayHavePages(replica.groupId)) return;
    this.#sweeps.set(replica, { replica, cursor: new Uint8Array(), dueAt: this.#deps.clock.now() + SWEEP_DELAY_MS });
    if (this.#current === undefined) this.#scheduleNextStep(0);
  }

  /** Abandons the replica's sweep. The shard's next leader starts its own. */
  stop(replica: ReplicaHandle): void {
    this.#sweeps.delete(replica);
    this.#sweptIndexes.delete(replica);
    if (this.#current?.replica === replica) this.#scheduleNextStep(0);
  }

  #scheduleNextStep(pauseMs: number): void {
    const { clock } = this.#deps;
    this.#timer?.cancel();
    let next: Sweep | undefined;
    for (const sweep of this.#sweeps.values()) if (next === undefined || sweep.dueAt < next.dueAt) next = sweep;
    this.#current = next;
    if (next === undefined) return;
    this.#timer = clock.after(Math.ceil(Math.max(1, pauseMs, next.dueAt - clock.now())), () => {
      if (isLeading(next.replica)) this.#search(next);
      else this.stop(next.replica);
    });
  }

  #search(sweep: Sweep): void {
    const { clock, stateMachine, tags, turns } = this.#deps;
    const { replica, cursor } = sweep;
    if (cursor.length === 0) this.#sweptIndexes.set(replica, replica.appliedIndex);
    const startedAt = clock.now();
    const tag = tags.register((error, bytes, start, end) => {
      if (this.#current !== sweep) return;
      if (error !== undefined) this.#retryLater(sweep);
      else this.#deletePages(sweep, Buffer.from(bytes.subarray(start, end)), clock.now() - startedAt);
    });
    try {
      stateMachine.findUnreferencedPages(replica.groupId, tag, cursor);
      turns.requestControlTurn();
    } catch (error) {
      tags.release(tag);
      if (!EraftError.is(error)) throw error;
      this.#retryLater(sweep);
    }
  }

  #deletePages(sweep: Sweep, found: Buffer, searchMs: number): void {
    const cursorEnd = RESPONSE_HEADER_BYTES + found.readUInt32LE(4);
    const [cursor, batch] = [found.subarray(RESPONSE_HEADER_BYTES, cursorEnd), found.subarray(cursorEnd)];
    const isProductive = found.readUInt32LE(0) >= PRODUCTIVE_BYTES_MIN;
    const pauseMs = isProductive ? 0 : Math.min(PAUSE_FACTOR * searchMs, PAUSE_MS_MAX);
    if (batch.length === 0) {
      this.#advance(sweep, cursor, pauseMs);
      return;
    }
    const frame = encodeFrame(FRAME.write, sweep.replica.groupId, /* requestId */ 0, /* deadlineMs */ 0, batch);
    this.#deps.client.send(frame, FRAME.writeReply, (response) => {
      if (this.#current !== sweep) return;
      // A command that the shard rejected is repeated by the next sweep, which this write causes.
      if (EraftError.is(response)) this.#retryLater(sweep);
      else this.#advance(sweep, cursor, pauseMs);
    });
  }

  #advance(sweep: Sweep, cursor: Uint8Array, pauseMs: number): void {
    sweep.cursor = cursor;
    sweep.dueAt = this.#deps.clock.now();
    if (cursor.length === 0) {
      this.#sweeps.delete(sweep.replica);
      this.onControlTurn(sweep.replica);
    }
    this.#scheduleNextStep(pauseMs);
  }

  #retryLater(sweep: Sweep): void {
    sweep.dueAt = this.#deps.clock.now() + SWEEP_DELAY_MS;
    this.#scheduleNextStep(0);
  }
}

function isLeading(replica: ReplicaHandle): boolean {
  return replica.isEstablishedLeader && !replica.isStopped;
}
