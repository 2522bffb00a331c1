import { EraftError, errorCodeOf } from '../../base/errors.js';
import { SMALL_ANSWER_BYTES } from '../../base/room.js';
import { FRAME, FRAME_HEADER_BYTES, writeFrameHeader } from '../../proto/frame.js';
import { u32At } from '../../proto/integers.js';
import type { KvContext } from '../context.js';
import type { Gauge, Pending } from '../pending.js';
import type { Reader } from '../requester.js';
import { hasRoom, type Parked, ParkedReads } from './parked.js';
import { READ_PREFIX_BYTES, Round, readBytes, type Scan } from './round.js';

const OUT_BYTES = 256 * 1024;
const OUT_KEPT_BYTES_MAX = 8 * 1024 * 1024;
/**
 * The offset of the first result in the output buffer. It leaves space to write the response's frame header in place,
 * over the result's prefix.
 */
const OUT_START = FRAME_HEADER_BYTES - READ_PREFIX_BYTES;

/** The budget of response bytes per turn. Further reads wait for the next turn, so that other work is not starved. */
const TURN_BYTES = 4 * 1024 * 1024;
/** The per-turn budget for unparked reads, which are usually large. They are served after the other reads. */
const LARGE_TURN_BYTES = 1024 * 1024;
/** The maximum number of reads in one call to the storage engine. */
const CALL_READS_MAX = 256;
/** The maximum number of reads and scans in flight on the read threads. Each may produce a full-size frame. */
const LATER_MAX = 32;
/** The part of `ASYNC_READS_MAX` that scans may use. The remainder is reserved for point reads. */
const SCANS_MAX = LATER_MAX / 2;

/**
 * Returns an error if this node must not serve reads from its local data. That is the case after an identity mismatch,
 * such as a wiped data directory, where lost keys would appear never to have existed.
 */
export function stateRefusal(host: KvContext['host']): EraftError | null {
  return host.membership.state === 'stranger' ? new EraftError('ERAFT_REPLICA_UNKNOWN', host.problem) : null;
}

/** A scan whose round has been confirmed and applied. */
interface Allowed {
  readonly round: Round;
  readonly scan: Scan;
}

/**
 * Executes the confirmed reads of all groups. It works in bounded steps, because a small request can produce a large
 * response. The reads of a client that is not consuming its responses are parked, so they do not delay other clients.
 */
export class ReadServing {
  readonly #context: KvContext;
  readonly #parked = new ParkedReads();
  readonly #aside: Gauge;
  /** Scans are served round-robin by sink, so that one client's scans cannot starve another's. */
  readonly #scans = new Map<Reader, Allowed[]>();
  #scanning = 0; // on the read threads
  /**
   * The reads and scans in flight on the read threads. An array, because it is short and a Set would delay their
   * garbage collection (see base/number-map.ts).
   */
  readonly #later: Pending[] = [];
  /**
   * The request bodies of in-flight reads whose sink can accept only a small response. If the response turns out to be
   * large, the read is parked and repeated.
   */
  readonly #doubtful = new Map<Pending, Uint8Array>();
  readonly #greedy = new WeakSet<Reader>(); // sinks whose last response was large
  #small = false; // the next run of reads may produce only small responses
  #due: Round[] = [];
  #unparked: Round[] = [];
  #turnBytes = TURN_BYTES;
  #largeTurnBytes = LARGE_TURN_BYTES;
  #out = new Uint8Array(OUT_BYTES);

  /** @param parkedBudget - The budget for reads that wait for send capacity. */
  constructor(context: KvContext, aside: Gauge) {
    this.#context = context;
    this.#aside = aside;
  }

  /** Queues a round whose reads may now be executed. */
  add(round: Round): void {
    this.#due.push(round);
  }

  newTurn(): void {
    this.#turnBytes = TURN_BYTES;
    this.#largeTurnBytes = LARGE_TURN_BYTES;
  }

  /** Schedules a turn if reads are parked, because a sink may have regained send capacity. */
  resume(): void {
    if (!this.#parked.isEmpty) this.#context.host.requestTurn();
  }

  serve(): void {
    if (this.#due.length > 0) this.#due = this.#serveAll(this.#due, false);
    if (!this.#parked.isEmpty && this.#unparked.length === 0) this.#unpark();
    const unparked = this.#unparked.length > 0;
    if (unparked) this.#unparked = this.#serveAll(this.#unparked, true);
    if (this.#scans.size > 0) this.#serveScans();
    // at the limit, the next completion schedules a turn instead
    if ((unparked || this.#due.length > 0) && this.#later.length < LATER_MAX) this.#context.host.requestTurn();
  }

  /**
   * Drops the parked reads that have timed out, whose requester has disconnected, or whose round is no longer valid.
   */
  sweep(): void {
    this.#parked.sweep(({ tag, pending }) => {
      this.#context.host.tags.release(tag);
      if (!pending.abandoned()) this.#context.notLeader(pending);
    });
  }

  /** Registers the callback that receives the result of a read, and returns its tag. */
  tagFor(pending: Pending, round: Round): number {
    return this.#context.host.tags.register((status, bytes, start, end) => {
      const body = this.#doubtful.size === 0 ? undefined : this.#doubtful.get(pending);
      if (body !== undefined) this.#doubtful.delete(pending);
      const large = end - start > SMALL_ANSWER_BYTES;
      const fits = status !== 0 || hasRoom(pending.reader, large);
      if (body === undefined || fits) this.answer(pending, round, FRAME.readReply, status, bytes, start, end);
      else {
        this.#onBack(pending);
        const tag = this.tagFor(pending, round);
        this.#park({ round, pending, body, tag, scan: null, large });
      }
    });
  }

  /** Serves rounds in order until a limit is reached. Returns the unfinished rounds. */
  #serveAll(rounds: Round[], unparked: boolean): Round[] {
    const refusal = stateRefusal(this.#context.host);
    let done = 0;
    for (const round of rounds) {
      if (refusal !== null) this.fail(round, (pending) => this.#context.reject(pending, refusal));
      else if (round.isLost) this.lose(round);
      else if (this.#serve(round, unparked)) round.slab.clear();
      else break;
      done += 1;
    }
    return rounds.slice(done);
  }

  /**
   * Sends the storage engine's result for a read or scan. The frame header is written in place, over already consumed
   * bytes before `start`.
   */
  answer(
    pending: Pending,
    round: Round,
    kind: number,
    status: number,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    this.#onBack(pending);
    if (status !== 0) {
      const text = Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start).toString();
      if (round.isLost)
        this.#context.notLeader(pending); // the storage error is meaningless if the replica is gone
      else this.#context.reject(pending, new EraftError(errorCodeOf(status) ?? 'ERAFT_FAILED', text));
      return;
    }
    writeFrameHeader(bytes, start - FRAME_HEADER_BYTES, kind, pending.group, pending.request, 0);
    const frame = bytes.subarray(start - FRAME_HEADER_BYTES, end);
    if (!round.isLost) pending.reply(frame);
    else {
      pending.onReply?.(frame, false); // lets the observer close a read snapshot that this scan opened
      this.#context.notLeader(pending);
    }
  }

  #onBack(pending: Pending): void {
    const at = this.#later.indexOf(pending);
    if (at >= 0) this.#later.splice(at, 1);
  }

  /** Rejects the remaining requests of a round whose replica or leadership is gone. */
  lose(round: Round): void {
    this.fail(round, (pending) => this.#context.notLeader(pending));
  }

  /** Fails the unserved requests of a round, and releases their tags. */
  fail(round: Round, fail: (pending: Pending) => void): void {
    round.forEachLeft((pending, tag) => {
      this.#context.host.tags.release(tag);
      fail(pending);
    });
    for (const { pending } of round.scans) fail(pending);
    round.slab.clear();
  }

  /** Executes the round's reads and queues its scans. Returns false if it hit a limit before it finished. */
  #serve(round: Round, unparked: boolean): boolean {
    while (round.next < round.reads.length) {
      const left = unparked ? this.#largeTurnBytes : this.#turnBytes;
      if (left <= 0 || this.#later.length >= LATER_MAX) return false;
      const end = this.#ready(round, unparked);
      if (end > round.at) this.#read(round, end);
    }
    for (const scan of round.scans) {
      const { reader } = scan.pending;
      const others = this.#scans.get(reader);
      if (others === undefined) this.#scans.set(reader, [{ round, scan }]);
      else others.push({ round, scan });
    }
    return true;
  }

  #serveScans(): void {
    const refusal = stateRefusal(this.#context.host);
    for (const [reader, scans] of this.#scans) {
      // the next completion resumes this loop
      if (this.#scanning >= SCANS_MAX || this.#later.length >= LATER_MAX) return;
      const next = scans.shift();
      this.#scans.delete(reader);
      // move the sink to the end of the map, where this loop visits it again
      if (scans.length > 0) this.#scans.set(reader, scans);
      if (next === undefined) continue;
      const { round, scan } = next;
      if (refusal !== null) this.#context.reject(scan.pending, refusal);
      else if (round.isLost) this.#context.notLeader(scan.pending);
      else this.#scan(scan, round);
    }
  }

  /**
   * Skips leading reads that are abandoned or must be parked. Returns the slab offset at which the following run of
   * executable reads ends.
   */
  #ready(round: Round, unparked: boolean): number {
    const { reads, slab } = round;
    const most = unparked ? 1 : CALL_READS_MAX; // an unparked read is likely to be large
    let end = round.at;
    for (let i = round.next; i < reads.length && i - round.next < most; i += 1) {
      const pending = reads[i] as Pending;
      const { room = 'any' } = pending.reader;
      const length = u32At(slab.bytes, end);
      const greedy = this.#greedy.has(pending.reader);
      const waits = pending.abandoned() || room === 'none' || (greedy && !unparked);
      const small = room === 'small';
      if (end > round.at && (waits || small !== this.#small)) return end;
      this.#small = small;
      if (waits) this.#setAside(round, false);
      end += readBytes(length);
    }
    return end;
  }

  /** Parks the round's next read, or drops it if it is abandoned. */
  #setAside(round: Round, large: boolean): void {
    const { slab } = round;
    const pending = round.reads[round.next] as Pending;
    const length = u32At(slab.bytes, round.at);
    const tag = u32At(slab.bytes, round.at + 4);
    const start = round.at + READ_PREFIX_BYTES;
    if (pending.abandoned()) this.#context.host.tags.release(tag);
    else this.#park({ round, pending, body: slab.bytes.slice(start, start + length), tag, scan: null, large });
    round.next += 1;
    round.at += readBytes(length);
  }

  #read(round: Round, end: number): void {
    const { machine, host } = this.#context;
    const { id: group } = round.group;
    const { bytes } = round.slab;
    const room = this.#small ? this.#out.subarray(0, OUT_START + SMALL_ANSWER_BYTES) : this.#out;
    let written = machine.read(group, bytes, round.at, end, room, OUT_START);
    if (written < 0 && this.#small) {
      this.#setAside(round, true);
      return;
    }
    while (written < 0) {
      this.#out = new Uint8Array(Math.max(2 * this.#out.length, OUT_START - written));
      written = machine.read(group, bytes, round.at, end, this.#out, OUT_START);
    }
    this.#turnBytes -= written;
    this.#largeTurnBytes -= written;
    const out = this.#out;
    let at = OUT_START;
    while (at < OUT_START + written) {
      const length = u32At(out, at);
      const start = at + READ_PREFIX_BYTES;
      const pending = round.reads[round.next] as Pending;
      const asks = u32At(bytes, round.at);
      const body = round.at + READ_PREFIX_BYTES;
      round.next += 1;
      round.at += readBytes(asks);
      if (length >= SMALL_ANSWER_BYTES) this.#greedy.add(pending.reader);
      else this.#greedy.delete(pending.reader);
      if (length === 0) {
        this.#later.push(pending);
        if (this.#small) this.#doubtful.set(pending, bytes.slice(body, body + asks));
      } else host.tags.release(u32At(out, at + 4))?.(0, out, start, start + length);
      at += readBytes(length);
    }
    if (this.#out.length > OUT_KEPT_BYTES_MAX) this.#out = new Uint8Array(OUT_BYTES);
  }

  #scan(scan: Scan, round: Round): void {
    const { pending, body, onViewLost } = scan;
    if (pending.abandoned()) return;
    if (!hasRoom(pending.reader, true)) {
      this.#park({ round, pending, body, tag: 0, scan, large: true });
      return;
    }
    const { machine, host } = this.#context;
    this.#later.push(pending);
    this.#scanning += 1;
    const tag = host.tags.register((status, bytes, start, end) => {
      this.#onBack(pending);
      this.#scanning -= 1;
      const lost = errorCodeOf(status) === 'ERAFT_SNAPSHOT_LOST';
      if (lost && onViewLost?.() === true) return;
      this.answer(pending, round, pending.isWatch ? FRAME.changes : FRAME.scanPage, status, bytes, start, end);
    });
    if (pending.isWatch) machine.readChanges(round.group.id, tag, body);
    else machine.scan(round.group.id, tag, body, 0, body.length);
  }

  #park(parked: Parked): void {
    const { pending, tag } = parked;
    const { reader } = pending;
    if (!hasRoom(reader, parked.large) && !pending.moveTo(this.#aside)) {
      this.#context.host.tags.release(tag);
      const why = 'too many reads are waiting for clients that are not consuming their responses. Retry later';
      this.#context.reject(pending, new EraftError('ERAFT_OVERLOADED', why));
      return;
    }
    this.#parked.put(parked);
  }

  #unpark(): void {
    const rounds: Round[] = [];
    for (const { round: before, scan, body, tag, pending } of this.#parked.take()) {
      const { group, term } = before;
      let round = rounds.find((other) => other.group === group && other.term === term);
      if (round === undefined) {
        round = new Round(group, this.#context.host.bufferPool, term);
        rounds.push(round);
      }
      if (scan !== null) round.scans.push(scan);
      else round.put(body, tag, pending);
    }
    this.#unparked = rounds;
  }
}
