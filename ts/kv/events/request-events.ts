// Records the events that request frames cause. This happens on the node that receives a request from its client,
// because only that node knows the user.
//
// Commands that only nodes may send are rejected here too, so that one pass over a write's commands finds both those
// and its range deletions.
import { EraftError } from '../../base/errors.js';
import type { KeyRange } from '../../base/key-range.js';
import {
  COMMAND,
  type DecodedCommand,
  decodeTopLevelCommands,
  hasCommandKind,
  KIND_SPECS,
} from '../../proto/command-batch.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { BATCH_STATUS, decodeResultBatch, type ResultBatch } from '../../proto/result-batch.js';
import { malformed } from '../../proto/table-reader.js';
import { ANONYMOUS_USER } from '../auth/access-control.js';
import type { AuditAction } from '../auth/audit.js';
import { FrameAuditor, isAuditedKind } from '../auth/frame-auditor.js';
import type { FrameRules } from '../auth/frame-permissions.js';
import { readResponse } from '../internal-client.js';
import type { PendingRequest } from '../pending-request.js';
import type { Requester } from '../requester.js';
import { auditEvent, type RecordEvent, rangeDeletionEvent } from './event.js';

const INTERNAL_COMMANDS = Object.values(COMMAND).filter((kind) => KIND_SPECS[kind]?.access === 'node');
const OBSERVED_COMMANDS = [COMMAND.deleteRange, ...INTERNAL_COMMANDS];
/** The bounds of a deleted range are truncated to this length, which is more than an event displays. */
const BOUND_BYTES_MAX = 256;

/** The bounds of a batch's range deletions, by the position of the command. */
type Deletions = ReadonlyMap<number, KeyRange>;

export class RequestEvents {
  readonly #record: RecordEvent;
  readonly #auditors = new WeakMap<Requester, FrameAuditor>();
  readonly #rules: FrameRules;

  constructor(record: RecordEvent, rules: FrameRules) {
    this.#rules = rules;
    this.#record = record;
  }

  /** @throws EraftError ERAFT_BAD_REQUEST if a write is malformed, or has a command that only nodes may send. */
  onRequest(frame: Uint8Array, pending: PendingRequest): void {
    const { isInternal, isShared, caller } = pending.requester;
    if (isInternal || isShared) return;
    if (pending.isWrite) this.#checkAndObserveWrite(frameBody(frame), pending);
    else if (caller === undefined && isAuditedKind(this.#rules, pending.kind))
      this.#observeEmbeddedAction(frame, pending);
  }

  #checkAndObserveWrite(body: Uint8Array, pending: PendingRequest): void {
    if (!hasCommandKind(body, OBSERVED_COMMANDS)) return;
    const commands = decodeTopLevelCommands(body);
    if (commands.some(({ kind }) => INTERNAL_COMMANDS.includes(kind)))
      throw malformed('a command that only nodes may send');
    const deletions = deletionsIn(commands);
    const { caller } = pending.requester;
    const record: RecordEvent = caller === undefined ? this.#record : (event) => caller.recordEvent(event);
    pending.observeResponses((frame) => {
      const response = readResponse(frame, FRAME.writeReply);
      if (!EraftError.is(response)) recordResults(response, deletions, pending.group, record);
      else if (response.outcome === 'unknown') recordUnknown(deletions, record);
    });
  }

  /** The application that embeds the node is not audited, so its actions do not arrive through the audit log. */
  #observeEmbeddedAction(frame: Uint8Array, pending: PendingRequest): void {
    const auditor = this.#auditors.get(pending.requester) ?? new FrameAuditor(this.#rules);
    this.#auditors.set(pending.requester, auditor);
    const beginAudit =
      ({ action, details }: AuditAction) =>
      (outcome: string) => {
        const event = auditEvent(action, details, outcome);
        if (event !== undefined) this.#record(event);
      };
    auditor.onRequest({ whoami: ANONYMOUS_USER, beginAudit }, frame);
    pending.observeResponses((response) => auditor.onResponse(response));
  }
}

function deletionsIn(commands: readonly DecodedCommand[]): Deletions {
  const copy = (bound: Uint8Array): Uint8Array => new Uint8Array(bound.subarray(0, BOUND_BYTES_MAX));
  const deletions = new Map<number, KeyRange>();
  for (const [position, { kind, key, value }] of commands.entries()) {
    if (kind === COMMAND.deleteRange) deletions.set(position, { first: copy(key), end: copy(value) });
  }
  return deletions;
}

function recordResults(body: Uint8Array, deletions: Deletions, shard: number, record: RecordEvent): void {
  let batch: ResultBatch;
  try {
    batch = decodeResultBatch(body);
  } catch {
    recordUnknown(deletions, record); // The response came from a faulty peer.
    return;
  }
  if (batch.status !== BATCH_STATUS.applied) return;
  for (const [position, bounds] of deletions) {
    const result = batch.results[position];
    if (result?.type !== 'deleted' || result.keyCount === 0) continue;
    const writeId = `${shard}/${batch.firstRevision + position}`;
    record({ ...rangeDeletionEvent(bounds, result.keyCount), shard, writeId });
  }
}

function recordUnknown(deletions: Deletions, record: RecordEvent): void {
  for (const bounds of deletions.values()) record(rangeDeletionEvent(bounds, undefined));
}
