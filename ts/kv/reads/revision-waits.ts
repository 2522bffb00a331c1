import { equalBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import type { RaftDriver } from '../../host/group.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { decodeScanPage } from '../../proto/scan-frames.js';
import type { GroupRange } from '../../storage/index.js';
import type { KvContext } from '../context.js';
import type { KeysAsked } from '../keys-asked.js';
import { lookFrame, NEWEST } from '../looks.js';
import type { Gauge, Pending } from '../pending.js';

/** A stale read or scan whose `minRevision` has not been applied on this replica yet. */
interface Waiting {
  readonly pending: Pending;
  minRevision: number;
  /**
   * Detects that a split has moved the keys. Revisions are per shard, so this shard might then never reach
   * `minRevision`.
   */
  readonly keys: KeysAsked;
  readonly go: () => void;
}

/** The stale reads of one group that wait for a revision. */
export class RevisionWaits {
  readonly #context: KvContext;
  readonly #group: RaftDriver<Pending>;
  readonly #gauge: Gauge;
  #waiting: Waiting[] = [];
  /** The waits for which no revision probe has been sent to the leader yet. */
  #unasked: Waiting[] = [];
  #isAsking = false;
  #least = Number.POSITIVE_INFINITY;
  #place: GroupRange | null = null; // as of the last `#checkWaits`

  constructor(context: KvContext, group: RaftDriver<Pending>, gauge: Gauge) {
    this.#context = context;
    this.#group = group;
    this.#gauge = gauge;
  }

  get isEmpty(): boolean {
    return this.#waiting.length === 0;
  }

  /** The lowest revision that any read is waiting for. Infinity if no read is waiting. */
  get least(): number {
    return this.#least;
  }

  /**
   * The latest revision that can be read locally. It is -1 if the replica has no state yet, and so cannot serve any
   * read.
   */
  get revision(): number {
    const { id, applier } = this.#group;
    return applier.applied === 0 ? -1 : this.#context.machine.revision(id);
  }

  add(waiting: Waiting): void {
    const { pending, minRevision, keys, go } = waiting;
    const { machine, host } = this.#context;
    const place = machine.keyRange(this.#group.id);
    if (place !== null && !keys(place)) {
      go(); // the keys have moved to another shard, so let the read fail now with the usual error
      return;
    }
    if (!pending.moveTo(this.#gauge)) {
      const why = 'too many reads are waiting for revisions that this node has not applied yet. Retry later';
      this.#context.reject(pending, new EraftError('ERAFT_OVERLOADED', why));
      return;
    }
    const lacks = minRevision > 0 ? `not reached revision ${minRevision}` : 'no data';
    pending.waitsFor = `node ${host.membership.id} has ${lacks} yet`;
    this.#waiting.push(waiting);
    this.#least = Math.min(this.#least, minRevision);
    if (this.#group === host.group) return; // the store is unsplit, so the revision cannot be from another shard
    this.#unasked.push(waiting);
    if (minRevision > this.#group.lastRevision) this.#askLeader();
  }

  /** Resumes the reads whose revision has been applied. Called in each turn. */
  release(): void {
    if (!this.isEmpty && this.#least <= this.revision) this.#look();
  }

  /** Drops abandoned reads, and resumes those whose keys have moved so that they fail. Called once per tick. */
  sweep(): void {
    if (this.isEmpty) return;
    this.#look();
    this.#askLeader();
  }

  failAll(error: () => EraftError): void {
    for (const { pending } of this.#waiting) pending.fail(error());
    this.#waiting = [];
    this.#unasked = [];
    this.#least = Number.POSITIVE_INFINITY;
  }

  #look(): void {
    const { revision } = this;
    this.#least = Number.POSITIVE_INFINITY;
    const place = this.#context.machine.keyRange(this.#group.id);
    // There may be many waits, so their keys are checked only after a split.
    const isAsBefore =
      place === null || (place.system === this.#place?.system && equalBytes(place.end, this.#place.end));
    this.#place = place;
    this.#waiting = this.#waiting.filter(({ pending, minRevision, keys, go }) => {
      if (pending.abandoned()) return false;
      if (minRevision > revision && (isAsBefore || keys(place))) {
        this.#least = Math.min(this.#least, minRevision);
        return true;
      }
      pending.waitsFor = null;
      go();
      return false;
    });
    this.#unasked = this.#unasked.filter(({ pending, minRevision }) => minRevision > revision && !pending.abandoned());
  }

  // SAFETY: a read may be served below its `minRevision`. That revision may come from another shard, and an idle shard
  // would never reach it.
  // Claim:   the read still sees every write to its keys that was acknowledged before it arrived.
  // Why:     it waits for the revision returned by a linearizable probe. The probe is sent after the read arrived, and
  //          covers all keys of the local replica.
  // Tested:  test/scenarios/shards/revisions.test.ts
  #askLeader(): void {
    if (this.#isAsking || this.#unasked.length === 0) return;
    const { machine, host } = this.#context;
    const place = machine.keyRange(this.#group.id);
    if (place === null) return;
    const asked = this.#unasked.splice(0).filter(({ keys }) => keys(place));
    const reply = (answer: Uint8Array): void => {
      if (answer[0] === FRAME.leader) return;
      this.#isAsking = false;
      if (answer[0] === FRAME.scanPage) this.#lower(asked, decodeScanPage(frameBody(answer)).revision);
      else this.#unasked = this.#unasked.concat(asked); // retry on the next tick
    };
    this.#isAsking = true;
    this.#context.ask(lookFrame(this.#group.id, place, NEWEST, host.electionTimeoutMs), { alive: true, reply });
  }

  #lower(asked: readonly Waiting[], newest: number): void {
    if (this.isEmpty) return;
    for (const waiting of asked) waiting.minRevision = Math.min(waiting.minRevision, newest);
    this.#least = Math.min(this.#least, newest);
    this.#group.schedule();
    this.#askLeader();
  }
}
