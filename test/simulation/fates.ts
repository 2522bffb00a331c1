// Resolves writes with unknown outcome after a run, by replaying the committed log.
//
// The linearizability checker must try such a write at every position after its call, and also leave it out. With many
// of them the search does not finish. The simulator can avoid this because it has seen the log.
//
// Claim:   the resolved history is linearizable only if the history that the clients saw is.
// Why:     an unknown write may take effect at any time after its call, or never. Resolving it picks one of these
//          possibilities, so it removes legal orders and adds none.
//
// A resolved outcome may be wrong, because not every record is known here after a snapshot. If the resolved history is
// rejected, run-seed.ts therefore checks the original history.
import {
  COMMAND,
  type DecodedCommand,
  decodeBatchSummary,
  decodeCommands,
  decodeSecret,
} from '../../ts/proto/command-batch.js';
import { RECORD_HEADER_BYTES } from '../../ts/storage/index.js';
import { batchName } from './disk-image.js';
import { isWide, Ledger, type Place } from './ledger.js';
import type { History, Input, Operation } from './linearizability/history.js';
import type { Scope } from './scope.js';

/** A group's committed log, as the invariant checker has recorded it. */
export interface Committed {
  readonly group: number;
  readonly committed: readonly { readonly term: number; readonly crc: number }[];
  /** The split that created the group. The entries up to it are also in the parent's log. */
  readonly origin: { readonly parent: number; readonly index: number } | null;
  /** Returns the group's key range after entry `index` is applied. */
  scopeAt(index: number): Scope;
}

export interface Applied extends DecodedCommand {
  readonly revision: number;
  /** The id of the command's batch, as `group/session/sequence`. */
  readonly batch: string;
  /** The log time of the command's entry. */
  readonly time: number;
}

const COMMANDS = 2;
const PREFIX_BYTES = 8;

/** Collects the records that any node submits to its WAL, and replays the committed ones. */
export class Fates {
  readonly #sessionsMax: number;
  readonly #records = new Map<string, Uint8Array>(); // keyed by index, term and checksum

  constructor(sessionsMax: number) {
    this.#sessionsMax = sessionsMax;
  }

  /** Copies the command records in `slab[start..end)`. */
  note(slab: Uint8Array, start: number, end: number): void {
    const view = new DataView(slab.buffer, slab.byteOffset, slab.byteLength);
    for (let at = start; at < end; ) {
      const next = at + RECORD_HEADER_BYTES + padded(view.getUint32(at + 4, true));
      const name = nameOf(u64(view, at + 16), u64(view, at + 24), view.getUint32(at, true));
      if (view.getUint8(at + 9) === COMMANDS && !this.#records.has(name)) this.#records.set(name, slab.slice(at, next));
      at = next;
    }
  }

  /**
   * Returns the history with each identifiable unknown write resolved, to its revision in the log or to not applied.
   */
  settle(history: History, logs: readonly Committed[]): History {
    const last = history.length === 0 ? 0 : Math.max(...history.map((op) => Math.max(op.call, placeOf(op))));
    const unknown = history.some((op) => op.outcome === 'unknown' && markOf(op.input) !== null);
    const revisions = this.#revisions(unknown ? logs : []);
    return history.map((op) => {
      const mark = op.outcome === 'unknown' ? markOf(op.input) : null;
      if (mark === null) return op;
      const revision = revisions.get(mark);
      if (revision === undefined) return { ...op, outcome: 'not-applied' };
      return { ...op, return: last + 1, outcome: { revision } };
    });
  }

  /** Returns the revision of each applied write that has a fingerprint. */
  #revisions(logs: readonly Committed[]): Map<string, number> {
    const found = new Map<string, number>();
    for (const applied of this.applied(logs)) {
      const mark = markOfCommand(applied);
      if (mark !== null) found.set(mark, applied.revision);
    }
    return found;
  }

  /**
   * Yields the commands that were executed, including the parts of transactions.
   *
   * @param logs - Ordered so that each parent precedes its children.
   */
  *applied(logs: readonly Committed[]): Generator<Applied> {
    const inherited = new Map<number, Ledger>();
    for (const { group, committed, origin, scopeAt } of logs) {
      const sessions = new Sessions(this.#sessionsMax);
      const ledger = inherited.get(group) ?? new Ledger(group);
      const heirs = new Map(
        logs.flatMap((log) => (log.origin?.parent === group ? [[log.origin.index, log.group]] : [])),
      );
      for (const [i, { term, crc }] of committed.entries()) {
        if (i < (origin?.index ?? 0)) continue;
        const [record, heir] = [this.#records.get(nameOf(i + 1, term, crc)), heirs.get(i + 1)];
        if (record !== undefined) yield* appliedOf(record, sessions, ledger, { group, scope: scopeAt(i), term });
        if (heir !== undefined) inherited.set(heir, new Ledger(heir, ledger));
      }
    }
  }
}

function* appliedOf(record: Uint8Array, sessions: Sessions, ledger: Ledger, place: Place): Generator<Applied> {
  const view = new DataView(record.buffer, record.byteOffset, record.byteLength);
  let revision = u64(view, 40);
  for (let at = RECORD_HEADER_BYTES; at < record.length; ) {
    const length = view.getUint32(at, true);
    const body = record.subarray(at + PREFIX_BYTES, at + PREFIX_BYTES + length);
    const commands = decodeCommands(body);
    const { session, sequence } = decodeBatchSummary(body);
    const batch = `${place.group}/${batchName(session, sequence)}`;
    const wide = commands.some(isWide);
    const isNext = sessions.take(
      body,
      revision,
      commands.every((each) => ledger.has(each, wide, place)),
    );
    if (commands[0]?.kind === COMMAND.register) sessions.register(revision, decodeSecret(body));
    for (let c = 0; c < commands.length; revision++) {
      const command = commands[c] as DecodedCommand;
      const parts = command.kind === COMMAND.transact ? command.parts : 0;
      if (isNext && ledger.take(command, revision, place))
        yield* commands.slice(c, c + 1 + parts).map((each) => ({ ...each, revision, batch, time: u64(view, 32) }));
      c += 1 + parts;
    }
    at += PREFIX_BYTES + padded(length);
  }
}

interface Session {
  readonly secret: string;
  sequence: number;
  lastUsed: number;
}

/** A model of the session table, which decides whether a batch is applied. See docs/log-format.md. */
class Sessions {
  readonly #max: number;
  readonly #sessions = new Map<number, Session>();

  constructor(max: number) {
    this.#max = max;
  }

  /** Returns whether the batch whose first revision is `revision` is applied, and updates its session. */
  take(body: Uint8Array, revision: number, isHere: boolean): boolean {
    const { session, sequence } = decodeBatchSummary(body);
    if (session === 0) return isHere;
    const known = this.#sessions.get(session);
    if (known?.secret !== decodeSecret(body)) return false;
    known.lastUsed = revision;
    if (sequence !== known.sequence + 1 || !isHere) return false;
    known.sequence = sequence;
    return true;
  }

  /** Adds a session. If the table is full, evicts the least recently used one. */
  register(revision: number, secret: string): void {
    if (this.#sessions.size >= this.#max) {
      const [oldest] = [...this.#sessions].sort(([, a], [, b]) => a.lastUsed - b.lastUsed);
      if (oldest !== undefined) this.#sessions.delete(oldest[0]);
    }
    this.#sessions.set(revision, { secret, sequence: 0, lastUsed: revision });
  }
}

function placeOf(op: Operation): number {
  return Number.isFinite(op.return) ? op.return : 0;
}

function nameOf(index: number, term: number, crc: number): string {
  return `${index}/${term}/${crc}`;
}

function padded(bytes: number): number {
  return Math.ceil(bytes / 8) * 8;
}

function u64(view: DataView, at: number): number {
  return view.getUint32(at, true) + view.getUint32(at + 4, true) * 0x1_0000_0000;
}

/**
 * Returns a string that identifies a write, which works because the workload never reuses a value or an increment.
 * Returns null for deletions and conditional writes, whose presence in the log does not identify them or show their
 * result.
 */
function markOf(input: Input): string | null {
  if (input.op === 'put' || input.op === 'append') return `${input.key} ${input.value}`;
  if (input.op === 'increment') return `${input.key} ${input.by}`;
  if (input.op !== 'transact' || input.when.length > 0) return null;
  for (const change of input.changes) {
    if ('put' in change) return `${change.put} ${change.value}`;
    if ('append' in change) return `${change.append} ${change.value}`;
    if ('increment' in change) return `${change.increment} ${change.by}`;
  }
  return null;
}

function markOfCommand({ kind, key, value, number }: DecodedCommand): string | null {
  if (kind === COMMAND.put || kind === COMMAND.append) return `${text(key)} ${text(value)}`;
  return kind === COMMAND.increment ? `${text(key)} ${number}` : null;
}

function text(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString();
}
