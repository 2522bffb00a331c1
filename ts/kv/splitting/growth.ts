import { toLatin1 } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { FRAME } from '../../proto/frame.js';
import { encodePlacementRequest } from '../../proto/placement.js';
import { type ExceededLimit, type SplitLimits, effectiveSplitLimits, type BlockedSplit } from '../../proto/splitting.js';
import type { GroupRange } from '../../storage/index.js';
import { answerTo } from '../admin/system-rows.js';
import type { KvContext } from '../context.js';
import type { Shard } from '../shard.js';
import { ByLoad, PERIODS } from './by-load.js';
import { BySize } from './by-size.js';
import type { Verdict } from './middle.js';

/** After this many rejected split requests the shard is scanned again anyway, because it may have shrunk. */
const REFUSALS_MAX = 100;

/**
 * Tracks the size and load of one shard on its leader, and requests splits. It is valid for one term, one key range and
 * one set of split limits.
 */
export class Growth {
  readonly #context: KvContext;
  readonly #shard: Shard;
  readonly #start: string;
  readonly #end: string;
  readonly #term: number;
  readonly #limits: SplitLimits;
  readonly #load: ByLoad;
  readonly #size: BySize | null;
  readonly #unsplit = new Map<ExceededLimit['by'], BlockedSplit>();
  /**
   * The time of the last attempt to split by size. Null if there was none, or if it found the shard within the limit.
   */
  #refusedAt: number | null = null;
  #refusals = 0;

  constructor(context: KvContext, shard: Shard, { start, end }: GroupRange) {
    const { group, meter } = shard;
    this.#context = context;
    this.#shard = shard;
    this.#start = toLatin1(start);
    this.#end = toLatin1(end);
    this.#term = group.raft.term;
    this.#limits = effectiveSplitLimits(context.host.membership.conf.splitLimits);
    const has = (key: string): boolean => key >= this.#start && (this.#end === '' || key < this.#end);
    this.#load = new ByLoad(meter, has, context.clock.now());
    this.#size = this.#limits.size === null ? null : new BySize(context, group.id, meter, this.#limits.size);
  }

  get holds(): boolean {
    const { host } = this.#context;
    const { isEstablishedLeader, isStopped, raft, id } = this.#shard.group;
    const { size, load } = effectiveSplitLimits(host.membership.conf.splitLimits);
    const facts = host.shardMap.find(id);
    const isSame =
      facts?.end === this.#end && !facts.system && size === this.#limits.size && load === this.#limits.load;
    return isSame && isEstablishedLeader && !isStopped && raft.term === this.#term;
  }

  get unsplit(): Iterable<BlockedSplit> {
    return this.#unsplit.values();
  }

  async lookAtLoad(now: number): Promise<void> {
    const limit = this.#limits.load;
    if (limit === null || now - this.#load.since < this.#periodMs) return;
    await this.#follow({ by: 'load', limit }, this.#load.judge(now, limit));
  }

  /** Returns whether `scanSize` should run. */
  lookAtSize(now: number, estimate: number): boolean {
    const found = this.#size?.look(estimate);
    if (found === 'small') this.#unsplit.delete('size');
    return found === 'due' && (this.#refusedAt === null || now - this.#refusedAt >= this.#periodMs);
  }

  /**
   * Measures the shard, and requests a split if it is too large. The scan may take minutes, so after a rejection this
   * first checks whether the controller would allow a split now.
   */
  async weigh(): Promise<void> {
    const limit = this.#limits.size;
    if (this.#size === null || limit === null || !this.holds) return;
    const excess = { by: 'size', limit } as const;
    const why = this.#refusedAt === null || ++this.#refusals % REFUSALS_MAX === 0 ? '' : await this.#ask(excess, '');
    this.#refusedAt = this.#context.clock.now(); // set before the scan, so that a failed scan also delays the retry
    if (why !== '' && !this.#unsplit.has('size')) return;
    const verdict = why === '' ? await this.#size.judge(this.#start, () => this.holds) : { why };
    await this.#follow(excess, verdict);
    if (verdict === null) this.#refusedAt = null;
  }

  get #periodMs(): number {
    return this.#context.limits.splitAfterMs / PERIODS;
  }

  async #follow(excess: ExceededLimit, verdict: Verdict | null): Promise<void> {
    if (!this.holds) return;
    const why = verdict === null ? '' : 'why' in verdict ? verdict.why : await this.#ask(excess, verdict.key);
    if (why === '') this.#unsplit.delete(excess.by);
    else this.#unsplit.set(excess.by, { shard: this.#shard.group.id, ...excess, reason: why });
  }

  /**
   * Requests a split at `key` from the placement controller. An empty key only checks whether a split would be allowed.
   *
   * @returns The reason for a rejection, or an empty string on success.
   */
  async #ask(excess: ExceededLimit, key: string): Promise<string> {
    const keys = { start: base64Of(this.#start), end: base64Of(this.#end), key: base64Of(key) };
    try {
      await answerTo(
        this.#context.ask,
        encodePlacementRequest({ type: 'outgrown', ...excess, ...keys }),
        FRAME.configuration,
      );
      return '';
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      return error.code === 'ERAFT_BAD_REQUEST'
        ? error.message
        : `the last split attempt failed (${error.code}) and will be retried`;
    }
  }
}

function base64Of(key: string): string {
  return Buffer.from(key, 'latin1').toString('base64');
}
