// coordination-workload.ts checks reads and expiries against a model of a shard's TTL time. This file holds the model,
// in which no-op entries credit the downtime, and compares it with real (virtual) time:
//
// - NoEarlyExpiry: TTL time does not outrun real time, so no key expires early, even if one node's wall clock is wrong.
// - NoLateExpiry: TTL time keeps up with real time through crashes and elections, so no key is served long after its
//   deadline. It may lose only the time on which the clocks of a quorum did not agree.
import { CLOCK_TOLERANCE_MS } from '../../ts/multiraft/peers/wall-clocks.js';
import { COMMAND } from '../../ts/proto/command-batch.js';
import { RECORD_HEADER_BYTES } from '../../ts/storage/index.js';
import { Violation } from './invariant-checker.js';
import type { AppliedCommand } from './outcome-resolver.js';
import type { WallClock } from './wall-clock.js';

/** The error that the checks allow: the nodes' tolerance for clock differences, and as much again for rounding. */
const SLACK_MS = 2 * CLOCK_TOLERANCE_MS;
/** Stands for the uncertainty of a no-op entry that has no upper bound. It is longer than any run. */
const UNKNOWN_MS = 1e9;
/** With more drift, a node's monotonic clock cannot stand in for its wrong wall clock. */
const DRIFT_MAX = 0.001;

/**
 * A shard's clock state after its latest no-op entry. Each no-op entry has a lower and an upper bound of the Unix time.
 * Their difference is the entry's uncertainty.
 */
export interface ShardClocks {
  readonly downtime: number;
  /** The upper bound of the Unix time, minus log time. */
  readonly unixOffset: number;
  /** The sum of the uncertainties of all no-op entries so far. */
  readonly totalUncertainty: number;
  readonly lastUncertainty: number;
}

export const INITIAL_CLOCKS: ShardClocks = {
  downtime: 0,
  unixOffset: Number.POSITIVE_INFINITY,
  totalUncertainty: 0,
  lastUncertainty: 0,
};

/**
 * Applies a no-op entry to the model. The record has its log time at byte 32. Its payload is a 16-byte cluster id, and
 * the earliest and the latest Unix time, each 0 if unknown.
 */
export function clocksAfterNoop(clocks: ShardClocks, record: Uint8Array): ShardClocks {
  const view = new DataView(record.buffer, record.byteOffset, record.byteLength);
  const u64 = (offset: number): number => Number(view.getBigUint64(offset, true));
  const [time, earliest] = [u64(32), u64(RECORD_HEADER_BYTES + 16)];
  const latest = u64(RECORD_HEADER_BYTES + 24) || Number.POSITIVE_INFINITY;
  const lastUncertainty = Math.min(Math.abs(latest - earliest), UNKNOWN_MS);
  return {
    downtime: clocks.downtime + Math.max(0, earliest - time - clocks.unixOffset),
    unixOffset: latest - time,
    totalUncertainty: clocks.totalUncertainty + lastUncertainty,
    lastUncertainty,
  };
}

/** An acknowledged put. Its log entry was created between the virtual times `calledAt` and `returnedAt`. */
export interface TimedWrite {
  readonly key: string;
  readonly revision: number;
  readonly calledAt: number;
  readonly returnedAt: number;
  /** How many jumps of monotonic clocks had been injected at `calledAt`, and at `returnedAt`. */
  readonly jumpsBeforeCall: number;
  readonly jumpsBeforeReturn: number;
}

type LoggedWrite = TimedWrite & Pick<AppliedCommand, 'time' | 'clocks'>;

/** Compares the TTL time and the real time between every two writes to the same key. @throws Violation */
export function checkTtlTime(
  writes: readonly TimedWrite[],
  log: readonly AppliedCommand[],
  drift: number,
  wallClocks: readonly WallClock[],
): void {
  // eraft makes no guarantee if the only voter of a group has a wrong wall clock, or if a node with a wrong wall clock
  // may also have an unreliable monotonic clock, because of drift or a jump.
  const hasWrongClock = wallClocks.some(({ wasWrong }) => wasWrong);
  if (wallClocks.some(({ wasTrustedWhileWrong }) => wasTrustedWhileWrong) || (hasWrongClock && drift > DRIFT_MAX))
    return;
  const puts = log.filter(({ kind }) => kind === COMMAND.put);
  const putsById = new Map(puts.map((put) => [`${Buffer.from(put.key)} ${put.revision}`, put]));
  const logged = writes.flatMap((write): LoggedWrite[] => {
    const put = putsById.get(`${write.key} ${write.revision}`);
    if (put === undefined || (hasWrongClock && write.jumpsBeforeReturn > 0)) return [];
    return [{ ...write, time: put.time, clocks: put.clocks }];
  });
  for (const first of logged)
    for (const second of logged)
      if (first.key === second.key && first.revision < second.revision) checkInterval(first, second, drift);
}

function checkInterval(first: LoggedWrite, second: LoggedWrite, drift: number): void {
  const elapsedTtlMs = second.time - first.time;
  const describe = (real: string): string =>
    `${elapsedTtlMs} ms were counted between revisions ${first.revision} and ${second.revision} of ${first.key}, but ${real} ms passed`;
  const longest = second.returnedAt - first.calledAt;
  if (first.jumpsBeforeCall === second.jumpsBeforeReturn && elapsedTtlMs > longest * (1 + drift) + SLACK_MS)
    throw new Violation('NoEarlyExpiry', describe(`at most ${longest.toFixed(0)}`));
  const shortest = second.calledAt - first.returnedAt;
  const uncertainty = second.clocks.totalUncertainty - first.clocks.totalUncertainty + first.clocks.lastUncertainty;
  // Time that a fast monotonic clock has gained earlier is deducted from the next downtime.
  const gained = drift * first.returnedAt;
  if (second.jumpsBeforeReturn === 0 && elapsedTtlMs < shortest - uncertainty - gained - SLACK_MS)
    throw new Violation('NoLateExpiry', describe(`at least ${shortest.toFixed(0)}`));
}
