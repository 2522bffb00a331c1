// Requests to a shard's change log. Both watches and locks use them.
import type { OwnBytes } from '../../base/bytes.js';
import type { Clock, Random } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { ChangeReader, type ChangeRequest, decodeHistoryEnd, encodeChangeRequest } from '../../proto/change-frames.js';
import { Copies } from '../../proto/copies.js';
import { FRAME } from '../../proto/frame.js';
import { aborted } from '../call.js';
import { codecOf } from '../codec.js';
import type { Command } from '../options.js';
import type { ScanParts } from '../reads/scan.js';
import { demandOk, WriteCall, type WriteShape } from '../writes/call.js';
import type { WriteRouter } from '../writes/router.js';

export interface HistoryParts extends ScanParts {
  readonly writes: WriteRouter;
  /** A clock whose timers keep the process alive. */
  readonly deadlines: Clock;
  readonly random: Random;
  /** The random source for lock ids. If undefined, the operating system's secure generator is used. */
  readonly secretRandom: Random | undefined;
  /** Callbacks that end watches and release locks. They run when the store is closed, while it still accepts writes. */
  readonly atClose: Set<() => void>;
}

/** An undecoded change. The fields are described at `ChangeHeader` in proto/command.fbs. */
export interface RawChange {
  readonly kind: number;
  readonly cause: number;
  readonly revision: number;
  readonly key: OwnBytes;
  readonly value: OwnBytes;
}

export interface HistoryPage extends Pick<ChangeReader, 'onward' | 'unsent' | 'last'> {
  readonly changes: readonly RawChange[];
}

/**
 * The result of a lock or watch command: its numeric result, and the end of the shard's change log if the command
 * returns it.
 */
export interface Told {
  readonly number: number;
  readonly place: ReturnType<typeof decodeHistoryEnd> | undefined;
}

const BYTES = codecOf('bytes', 'bytes');

const TOLD: WriteShape = {
  blind: false,
  read(_call, result): Told {
    demandOk(result, 'the request');
    const isTold = result.present && !result.leftOut;
    return { number: result.number, place: isTold ? decodeHistoryEnd(result.revision, result.copyValue()) : undefined };
  },
};

/** Submits a lock or watch command as an ordinary write, so that it is ordered with the other writes to its key. */
export function tell(parts: HistoryParts, command: Command, deadline: number, signal?: AbortSignal): Promise<Told> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) throw aborted(signal, 'not-applied');
    parts.demandOpen();
    parts.writes.submit(new WriteCall(deadline, resolve, reject, TOLD, BYTES, []), [command], signal);
  });
}

export async function askHistory(
  parts: HistoryParts,
  request: ChangeRequest,
  deadline: number,
  signal: AbortSignal,
): Promise<HistoryPage> {
  parts.demandOpen();
  return await parts.singles.ask({
    frame: encodeChangeRequest(request),
    kind: FRAME.watch,
    answerKind: FRAME.changes,
    group: request.group,
    what: 'the request for changes',
    deadline,
    signal,
    generation: undefined,
    decode: copyPage,
  });
}

function copyPage(body: Uint8Array): HistoryPage {
  const page = new ChangeReader(body);
  const copies = new Copies(body, body.length);
  const changes: RawChange[] = [];
  while (page.next()) {
    const { kind, cause, revision, keyAt, valueAt, endAt } = page;
    const key = copies.take(keyAt, valueAt - keyAt);
    changes.push({ kind, cause, revision, key, value: copies.take(valueAt, endAt - valueAt) });
  }
  return { changes, onward: page.onward, unsent: page.unsent, last: page.last };
}

/** Returns true if an idempotent request should be retried. This includes errors whose outcome is unknown. */
export function mayPass(error: unknown): error is EraftError {
  return EraftError.is(error) && error.code !== 'ERAFT_ABORTED' && (error.retryable || error.outcome === 'unknown');
}

export function isHistoryLost(error: unknown): boolean {
  return EraftError.is(error) && error.code === 'ERAFT_HISTORY_LOST';
}

/** Waits for a random time between `ms` and twice that. */
export function pause({ deadlines, random }: HistoryParts, ms: number): Promise<void> {
  return new Promise((resolve) => deadlines.after(ms * (1 + random()), resolve));
}
