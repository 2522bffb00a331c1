// A model of one replica's log on disk, built from WAL submissions and durability notifications. It knows the least and
// the most that a crash may leave.
import { decodeSplit } from '../../ts/proto/split-record.js';
import { RECORD_HEADER_BYTES, RECORD_KINDS } from '../../ts/storage/index.js';
import { hex } from './scope.js';

/** Identifies a log entry. Two records with equal headers have the same bytes. */
export interface Head {
  readonly index: number;
  readonly term: number;
  readonly kind: number;
  readonly firstRevision: number;
  readonly count: number;
  readonly crc: number;
  /** Set only for a split entry. */
  readonly split?: SplitHead;
}

/** The child group of a split, and its first key in hex. */
export interface SplitHead {
  readonly group: number;
  readonly key: string;
}

export interface Hard {
  readonly term: number;
  readonly vote: number;
  readonly commit: number;
}

export interface Submission {
  readonly ticket: number;
  readonly hard: Hard | null;
  readonly heads: readonly Head[];
  /** The ids of the client batches in the entries, as `session/sequence`. */
  readonly batches: readonly string[];
}

/** The log state that recovery found at startup. */
export interface Recovered extends Hard {
  readonly lastIndex: number;
  /** A flat list of pairs: the first index of each term, and the term. */
  readonly termRuns: Float64Array;
  readonly compactedIndex: number;
  readonly compactedTerm: number;
}

const NOTHING: Hard = { term: 0, vote: 0, commit: 0 };

/** Parses the headers of the records in `slab[start..end)`. See docs/log-format.md. */
export function headsOf(slab: Uint8Array, start: number, end: number): Head[] {
  const view = new DataView(slab.buffer, slab.byteOffset, slab.byteLength);
  const u64 = (at: number): number => view.getUint32(at, true) + view.getUint32(at + 4, true) * 0x1_0000_0000;
  const heads: Head[] = [];
  for (let at = start; at < end; ) {
    const kind = view.getUint8(at + 9);
    const payload = at + RECORD_HEADER_BYTES;
    const end = payload + view.getUint32(at + 4, true);
    heads.push({
      ...(kind === RECORD_KINDS.split ? { split: splitIn(slab.subarray(payload, end)) } : {}),
      crc: view.getUint32(at, true),
      kind,
      index: u64(at + 16),
      term: u64(at + 24),
      firstRevision: u64(at + 40),
      count: view.getUint32(at + 48, true),
    });
    at = payload + Math.ceil((end - payload) / 8) * 8;
  }
  return heads;
}

function splitIn(payload: Uint8Array): SplitHead {
  const { group, key } = decodeSplit(payload);
  return { group, key: hex(key) };
}

const COMMANDS = 2;
const SESSION_AT = 24;
const SEQUENCE_AT = 32;

/** Returns the ids of the batches in these records that belong to a session. Reads them at fixed offsets. */
export function batchesOf(slab: Uint8Array, start: number, end: number): string[] {
  const view = new DataView(slab.buffer, slab.byteOffset, slab.byteLength);
  const u64 = (at: number): number => view.getUint32(at, true) + view.getUint32(at + 4, true) * 0x1_0000_0000;
  const batches: string[] = [];
  for (let at = start; at < end; ) {
    const next = at + RECORD_HEADER_BYTES + Math.ceil(view.getUint32(at + 4, true) / 8) * 8;
    const isCommands = view.getUint8(at + 9) === COMMANDS;
    for (let batch = at + RECORD_HEADER_BYTES; isCommands && batch < next; ) {
      const body = batch + 8;
      const session = u64(body + SESSION_AT);
      if (session !== 0) batches.push(batchName(session, u64(body + SEQUENCE_AT)));
      batch = body + Math.ceil(view.getUint32(batch, true) / 8) * 8;
    }
    at = next;
  }
  return batches;
}

/** Returns the id of a batch within its group. */
export function batchName(session: number, sequence: number): string {
  return `${session}/${sequence}`;
}

export class DiskImage {
  /** The submitted log, durable or not, with entry `index` at `index - 1`. Compacted entries are kept. */
  log: Head[] = [];
  hard: Hard = NOTHING;
  /** The durable log, in the same layout as `log`. */
  durable: Head[] = [];
  durableHard: Hard = NOTHING;
  /**
   * Every entry ever submitted, keyed by `index/term`. A log that is truncated at a corruption may end with an entry
   * that a later write had replaced.
   */
  #ever = new Map<string, Head>();
  #queue: Submission[] = [];
  #installing: Head[] | null = null;
  /**
   * True while the replica was created by a split and has no durable write yet. A crash may then leave no trace of it.
   */
  #isNewborn = false;

  /** Returns an independent copy of the image. */
  copy(): DiskImage {
    const copy = new DiskImage();
    copy.log = [...this.log];
    copy.hard = this.hard;
    copy.durable = [...this.durable];
    copy.durableHard = this.durableHard;
    copy.#ever = new Map(this.#ever);
    copy.#queue = [...this.#queue];
    copy.#installing = this.#installing;
    copy.#isNewborn = this.#isNewborn;
    return copy;
  }

  /**
   * Initializes a split child with the parent's log up to the split. Keeps an existing hard state unless its term is
   * older.
   */
  begin(prefix: readonly Head[]): void {
    const hard = { term: prefix.at(-1)?.term ?? 0, vote: 0, commit: prefix.length };
    this.log = [...prefix];
    this.durable = [...prefix];
    if (this.hard.term < hard.term) this.hard = hard;
    if (this.durableHard.term < hard.term) this.durableHard = hard;
    this.#isNewborn = true;
  }

  submit(submission: Submission): void {
    for (const head of submission.heads) {
      put(this.log, head);
      this.#ever.set(`${head.index}/${head.term}`, head);
    }
    if (submission.hard !== null) this.hard = submission.hard;
    this.#queue.push(submission);
  }

  /**
   * Marks submissions durable up to `walSequence`, and their terms and votes up to `voteSequence`, which may be higher.
   */
  confirm(ticket: number, votes: number): void {
    while (this.#queue.length > 0 && (this.#queue[0] as Submission).ticket <= ticket) {
      const { heads, hard } = this.#queue.shift() as Submission;
      this.#isNewborn = false;
      for (const head of heads) put(this.durable, head);
      if (hard !== null) this.durableHard = hard;
    }
    const { commit } = this.durableHard;
    for (const { ticket: at, hard } of this.#queue) {
      if (at > votes) break;
      if (hard !== null) this.durableHard = { ...hard, commit };
    }
  }

  /**
   * Starts a snapshot installation. Until it finishes, a crash leaves either the old log or `prefix`, the entries that
   * the snapshot covers.
   */
  install(prefix: readonly Head[]): void {
    this.#installing = [...prefix];
  }

  /** Replaces the log with the entries that the installed snapshot covers. */
  installed(): void {
    if (this.#installing === null) return;
    this.log = [...this.#installing];
    this.durable = this.#installing;
    this.#installing = null;
    this.#queue = this.#queue.map((submission) => ({ ...submission, heads: [] }));
  }

  notInstalled(): void {
    this.#installing = null;
  }

  /**
   * Returns the image of a log that recovery truncated at a corruption: the surviving prefix and the recovered hard
   * state.
   */
  beginning(found: Recovered): DiskImage {
    const { lastIndex, compactedIndex, term, vote, commit } = found;
    const image = new DiskImage();
    image.#ever = this.#ever;
    // Startup completes an interrupted snapshot installation, even if the log is corrupt.
    const isReplaced = this.#installing?.[compactedIndex - 1]?.term === found.compactedTerm;
    const before = isReplaced ? (this.#installing ?? []) : this.log;
    image.log = before.slice(0, Math.min(compactedIndex, lastIndex));
    for (let index = image.log.length + 1; index <= lastIndex; index++) {
      const head = this.#ever.get(`${index}/${termOf(found, index)}`);
      if (head === undefined) break; // never submitted: checkAndRestart() reports it
      image.log.push(head);
    }
    image.durable = [...image.log];
    image.hard = { term, vote, commit };
    image.durableHard = image.hard;
    return image;
  }

  holds(index: number, term: number): boolean {
    return this.durable[index - 1]?.term === term;
  }

  /**
   * Checks the state that recovery found, and resets the image to it. That state must be the durable state plus a
   * prefix of the pending submissions.
   *
   * @returns A description of the mismatch, or '' if there is none.
   */
  restart(found: Recovered): string {
    const wrong = this.differs(found.term, found.vote, found.lastIndex, termOf(found, found.lastIndex));
    this.durableHard = { term: found.term, vote: found.vote, commit: found.commit };
    this.durable = this.#moment(found.lastIndex, termOf(found, found.lastIndex)) ?? this.durable;
    this.#queue.length = 0;
    this.#installing = null;
    this.log = [...this.durable];
    this.hard = this.durableHard;
    if (wrong !== '') return wrong;
    const other = this.log.find(({ index, term }) => index > found.compactedIndex && termOf(found, index) !== term);
    if (other === undefined) return '';
    return `entry ${other.index} has term ${termOf(found, other.index)}, but was written with term ${other.term}`;
  }

  /**
   * Checks whether the disk may contain this term, vote and last entry. Returns a description of the mismatch, or '' if
   * there is none.
   */
  differs(term: number, vote: number, lastIndex: number, lastTerm: number): string {
    const votes = [this.durableHard, ...this.#queue.flatMap(({ hard }) => hard ?? [])];
    if (this.#isNewborn && this.durableHard.vote === 0) votes.push(NOTHING);
    if (!votes.some((known) => known.term === term && known.vote === vote)) {
      const known = `a vote for ${this.durableHard.vote} in term ${this.durableHard.term} was durable`;
      return `${known}, but the disk has a vote for ${vote} in term ${term}`;
    }
    if (this.#moment(lastIndex, lastTerm) !== null) return '';
    const last = this.durable.at(-1);
    return `entry ${last?.index ?? 0} of term ${last?.term ?? 0} was durable, but the log ends at entry ${lastIndex} of term ${lastTerm}`;
  }

  /**
   * Replays the pending writes onto the durable log until it ends with the given entry. Returns null if it never does.
   */
  #moment(lastIndex: number, lastTerm: number): Head[] | null {
    const log = [...this.durable];
    const isIt = (): boolean => log.length === lastIndex && (log.at(-1)?.term ?? 0) === lastTerm;
    if (isIt()) return log;
    if (this.#isNewborn && lastIndex === 0) return [];
    const replaced = this.#installing;
    if (replaced?.length === lastIndex && replaced.at(-1)?.term === lastTerm) return [...replaced];
    for (const { heads } of this.#queue) {
      for (const head of heads) {
        put(log, head);
        if (isIt()) return log;
      }
    }
    return null;
  }
}

/** Writes an entry at its index, and discards any existing entries from that index on. */
function put(log: Head[], head: Head): void {
  log.length = Math.min(log.length, head.index - 1);
  log.push(head);
}

function termOf({ termRuns, compactedIndex, compactedTerm }: Recovered, index: number): number {
  if (index === compactedIndex) return compactedTerm;
  let term = 0;
  for (let i = 0; i + 1 < termRuns.length && (termRuns[i] ?? 0) <= index; i += 2) term = termRuns[i + 1] ?? 0;
  return term;
}
