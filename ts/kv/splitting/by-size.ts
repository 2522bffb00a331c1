import { toLatin1 } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { MiB, UINT32_MAX } from '../../base/limits.js';
import type { KvContext } from '../context.js';
import type { Meter } from './meter.js';
import { middleOf, type Verdict, type Weighted } from './middle.js';

/**
 * The amount of data that may be in memtables, where RocksDB's size estimate does not see it. If the size limit is
 * smaller, the estimate never rules out a scan.
 */
const UNSEEN_BYTES = 64 * MiB;
/** The distance between candidate split keys, as a fraction of the size limit. */
const STEP = 1 / 64;
/** A scan stops after this multiple of the size limit. A much larger shard is split repeatedly, one piece at a time. */
const READ_MAX = 1.5;
/** A shard is scanned again only after it has grown by at least this fraction of the size limit. */
const GROWTH_MIN = 1 / 4;
/** After each span of keys, the scan sleeps for this multiple of the time that the span took. */
const REST = 3;
const REST_MS_MAX = 100;

/** RocksDB's size estimate, and the written bytes that the load meter has counted. */
interface Signs {
  readonly estimate: number;
  readonly written: number;
}

// SAFETY: shards are never merged, and the size estimate includes dead data until RocksDB compacts it.
// Claim:   a shard is never split because of data that was already deleted, overwritten or expired when it was
//          measured.
// Why:     the estimate only triggers a scan. The scan counts the live keys and values, and only that count decides.
// Tested:  test/scenarios/shards/by-themselves.test.ts
/** Measures one shard's size, and decides whether and where to split it. */
export class BySize {
  readonly #context: KvContext;
  readonly #group: number;
  readonly #meter: Meter;
  readonly #limit: number;
  /** The values at the last two checks. Writes that were counted after the earlier check may not be applied yet. */
  #signs: readonly [Signs, Signs];
  /** A new scan is due when either indicator reaches its value here. */
  #due: Signs = { estimate: 0, written: 0 };

  constructor(context: KvContext, group: number, meter: Meter, limit: number) {
    this.#context = context;
    this.#group = group;
    this.#meter = meter;
    this.#limit = limit;
    const none = { estimate: 0, written: 0 };
    this.#signs = [none, none];
  }

  /**
   * Returns `small` if the shard is clearly within the limit, `known` if it has changed too little since the last scan,
   * and `due` if it needs a scan.
   */
  look(estimate: number): 'small' | 'known' | 'due' {
    const written = this.#meter.writtenBytes;
    this.#signs = [this.#signs[1], { estimate, written }];
    if (estimate + UNSEEN_BYTES < this.#limit) return 'small';
    return written >= this.#due.written || estimate >= this.#due.estimate ? 'due' : 'known';
  }

  /**
   * Scans the shard on the read threads, with throttling. Returns null if the shard is within the limit, or if
   * `isWanted` returns false.
   */
  async judge(start: string, isWanted: () => boolean): Promise<Verdict | null> {
    const [{ written }, { estimate }] = this.#signs;
    const step = Math.ceil(STEP * this.#limit);
    const marks: Weighted[] = [];
    let bytes = 0;
    for (let first = start; bytes < READ_MAX * this.#limit; ) {
      if (!isWanted()) return null;
      const stretch = await this.#weigh(first, step);
      if (stretch === null) break;
      const short = (marks.at(-1)?.weight ?? step) < step ? marks.pop() : undefined;
      marks.push({ key: stretch.key, weight: stretch.weight + (short?.weight ?? 0) });
      bytes += stretch.weight;
      first = `${stretch.key}\0`;
    }
    const isOver = bytes > this.#limit;
    const key = isOver ? middleOf(marks) : undefined;
    if (key !== undefined) return { key };
    const growth = Math.max(this.#limit - bytes, GROWTH_MIN * this.#limit);
    this.#due = { written: written + growth, estimate: estimate + growth + UNSEEN_BYTES };
    return isOver ? { why: 'a single value is larger than half of the size limit. Raise the limit' } : null;
  }

  /**
   * Scans about `bytes` bytes from `first`. Returns the last key and the exact size of that span, or null if no key is
   * left.
   */
  #weigh(first: string, bytes: number): Promise<Weighted | null> {
    const { host, machine, clock } = this.#context;
    const began = clock.now();
    return new Promise((resolve, reject) => {
      const tag = host.tags.register((status, slab, start, end) => {
        if (status !== 0) return reject(new EraftError('ERAFT_UNAVAILABLE', 'cannot read the keys of the shard at the moment'));
        const answer = Buffer.from(slab.subarray(start, end));
        const stretch = end === start ? null : { weight: answer.readUInt32LE(0), key: toLatin1(answer.subarray(4)) };
        clock.after(Math.min(REST * (clock.now() - began), REST_MS_MAX), () => resolve(stretch));
      });
      try {
        machine.measureSize(this.#group, tag, Buffer.from(first, 'latin1'), Math.min(bytes, UINT32_MAX));
        host.requestTurn();
      } catch (error) {
        host.tags.release(tag);
        throw error;
      }
    });
  }
}
