// Requests to a shard's change log, the list of its recent changes that every replica keeps. Watches read their events
// from it, and lock waiters learn from it that a lock is available.
import type { OwnedBytes } from '../../base/bytes.js';
import type { Clock, Random } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import {
  ChangeReader,
  type ChangeRequest,
  decodeChangeLogEnd,
  encodeChangeRequest,
} from '../../proto/change-frames.js';
import { FRAME } from '../../proto/frame.js';
import { SliceCopier } from '../../proto/slice-copier.js';
import { abortError } from '../call.js';
import { createCodec } from '../codec.js';
import type { Command } from '../options.js';
import type { ScanDeps } from '../reads/scan.js';
import { assertCommandOk, type ResultDecoder, WriteCall } from '../writes/call.js';
import type { WriteRouter } from '../writes/router.js';

export interface WatchDeps extends ScanDeps {
  readonly writes: WriteRouter;
  /** A clock whose timers keep the process alive. */
  readonly keepAliveClock: Clock;
  readonly random: Random;
  /** The random source for lock ids. If undefined, the operating system's secure generator is used. */
  readonly secretRandom: Random | undefined;
  /** Callbacks that end watches and release locks. They run when the store is closed, while it still accepts writes. */
  readonly closeHooks: Set<() => void>;
}

/** An undecoded change. The fields are described at `ChangeHeader` in proto/command.fbs. */
export interface RawChange {
  readonly kind: number;
  readonly cause: number;
  readonly revision: number;
  readonly key: OwnedBytes;
  readonly value: OwnedBytes;
}

export interface ChangePage extends Pick<ChangeReader, 'nextPosition' | 'nextUnsentKey' | 'endPosition'> {
  readonly changes: readonly RawChange[];
}

/**
 * The result of a lock or watch command. `number` is its numeric result, such as a fencing token. If the command
 * returns `logEnd`, it holds the position at the end of the shard's change log and, in `end`, the shard's end key.
 */
export interface CommandResult {
  readonly number: number;
  readonly logEnd: ReturnType<typeof decodeChangeLogEnd> | undefined;
}

const BYTES_CODEC = createCodec('bytes', 'bytes');

const COMMAND_RESULT_DECODER: ResultDecoder = {
  isBlind: false,
  decode(_call, result): CommandResult {
    assertCommandOk(result, 'the request');
    const hasLogEnd = result.present && !result.isValueOmitted;
    return {
      number: result.number,
      logEnd: hasLogEnd ? decodeChangeLogEnd(result.revision, result.copyValue()) : undefined,
    };
  },
};

/** Submits a lock or watch command as an ordinary write, so that it is ordered with the other writes to its key. */
export function submitCommand(
  deps: WatchDeps,
  command: Command,
  deadline: number,
  signal?: AbortSignal,
): Promise<CommandResult> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) throw abortError(signal, 'not-applied');
    deps.assertOpen();
    deps.writes.submit(
      new WriteCall(deadline, resolve, reject, COMMAND_RESULT_DECODER, BYTES_CODEC, []),
      [command],
      signal,
    );
  });
}

export async function fetchChanges(
  deps: WatchDeps,
  request: ChangeRequest,
  deadline: number,
  signal: AbortSignal,
): Promise<ChangePage> {
  deps.assertOpen();
  return await deps.singleRequests.send({
    frame: encodeChangeRequest(request),
    kind: FRAME.watch,
    responseKind: FRAME.changes,
    group: request.group,
    description: 'the request for changes',
    deadline,
    signal,
    generation: undefined,
    decode: copyPage,
  });
}

function copyPage(body: Uint8Array): ChangePage {
  const page = new ChangeReader(body);
  const copier = new SliceCopier(body, body.length);
  const changes: RawChange[] = [];
  while (page.next()) {
    const { kind, cause, revision, keyStart, valueStart, valueEnd } = page;
    const key = copier.copy(keyStart, valueStart - keyStart);
    changes.push({ kind, cause, revision, key, value: copier.copy(valueStart, valueEnd - valueStart) });
  }
  return { changes, nextPosition: page.nextPosition, nextUnsentKey: page.nextUnsentKey, endPosition: page.endPosition };
}

/** Returns true if an idempotent request should be retried. This includes errors whose outcome is unknown. */
export function isTransientError(error: unknown): error is EraftError {
  return EraftError.is(error) && error.code !== 'ERAFT_ABORTED' && (error.retryable || error.outcome === 'unknown');
}

export function isHistoryLost(error: unknown): boolean {
  return EraftError.is(error) && error.code === 'ERAFT_HISTORY_LOST';
}

/** Waits for a random time between `ms` and twice that. */
export function sleepWithJitter({ keepAliveClock, random }: WatchDeps, ms: number): Promise<void> {
  return new Promise((resolve) => keepAliveClock.after(ms * (1 + random()), resolve));
}
