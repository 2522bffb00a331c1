import { EraftError } from '../../base/errors.js';
import { type BuildInfo, whyTooOld } from '../../base/feature-level.js';
import { confStateOf, decodeGroupConf } from '../../proto/group-conf.js';
import type { IncomingMessage } from '../../proto/peer-frames.js';
import { malformed } from '../../proto/table.js';
import type { Entry, Message } from '../../raft/messages.js';
import { RECORD_INFO, RECORD_INFO_LENGTH, type LogStore, RECORD_HEADER_BYTES, RECORD_KINDS } from '../../storage/index.js';
import { STEP_MS_MAX } from './log-clock.js';
import { type Buffers, Slab, type Stage } from './stage.js';

const NO_NUMBERS = new Float64Array(0);
const KINDS: ReadonlySet<number> = new Set(Object.values(RECORD_KINDS));
/**
 * The largest allowed gap between the revisions of consecutive entries. Restoring a cluster skips 2^32 revisions, and a
 * cross-shard transaction raises each shard's revision above those of the others.
 */
export const REVISIONS_SKIPPED_MAX = 2 ** 33;
/** The position, log time and revision at the end of a log. The next record must not have lower values. */
export interface LogEnd {
  readonly index: number;
  readonly term: number;
  readonly time: number;
  readonly nextRevision: number;
}

/**
 * Handles the records of incoming appends: copies them for the rest of the turn, has the storage engine verify each
 * one, and extracts the indexes, terms and sizes that the Raft core needs.
 */
export class Inbound {
  readonly slab: Slab;
  readonly #log: LogStore;
  readonly #stage: Stage;
  readonly #build: BuildInfo;
  #numbers = NO_NUMBERS;

  constructor(log: LogStore, stage: Stage, build: BuildInfo, buffers: Buffers) {
    this.slab = new Slab(buffers);
    this.#log = log;
    this.#stage = stage;
    this.#build = build;
  }

  /**
   * Returns the message to pass to the Raft core, with its entries filled in.
   *
   * @param logEnd - The end of the local log. Records that directly follow it must continue its time and revisions.
   * @param hasPrevEntry - True if the local log has the entry that precedes the records. That entry's time and revision
   *   then cannot exceed those of `logEnd`.
   * @throws EraftError `ERAFT_BAD_REQUEST` if the records do not match the message, or need a newer version of eraft.
   */
  take(
    { message, entries, group, start, end }: IncomingMessage,
    tail: Uint8Array,
    logEnd: LogEnd,
    holds: boolean,
  ): Message {
    if (message.type !== 'append' || message.last === message.index) return message;
    const count = message.last - message.index;
    if (count > (end - start) / RECORD_HEADER_BYTES) throw malformed(`append claims ${count} records but has only ${end - start} bytes`);
    if (this.#numbers.length < count * RECORD_INFO_LENGTH)
      this.#numbers = new Float64Array(2 * count * RECORD_INFO_LENGTH);
    const at = this.slab.take(end - start);
    this.slab.bytes.set(tail.subarray(start, end), at);
    const found = this.#log.inspectRecords(
      this.slab.bytes,
      at,
      this.slab.fill,
      this.#numbers.subarray(0, count * RECORD_INFO_LENGTH),
    );
    if (found !== count) throw malformed(`append claims ${count} records but ${found} are valid`);
    const { index, logTerm } = message;
    const known =
      index === logEnd.index && logTerm === logEnd.term ? logEnd : this.#stage.find({ index, term: logTerm, bytes: 0 });
    let before: LogEnd = { index, term: logTerm, time: known?.time ?? 0, nextRevision: known?.nextRevision ?? 0 };
    let latest = known === undefined && holds && index < logEnd.index ? logEnd : before;
    let place = at;
    for (let i = 0; i < count; i++) {
      const record = this.#record(i, group, message.term, before, latest);
      const { kind, bytes, time, nextRevision } = record;
      const { index, term } = record;
      const entry: Entry = kind === RECORD_KINDS.conf ? this.#conf(index, term, place, bytes) : { index, term, bytes };
      entries.push(entry);
      const end = place + bytes;
      this.#stage.add({ entry, slab: this.slab, start: place, end, kind, time, nextRevision, from: message.from });
      place = end;
      before = record;
      latest = record;
    }
    return message;
  }

  /**
   * Validates inspected record `i` against its predecessor. The predecessor's time and revision are known to lie
   * between those of `lowerBound` and `upperBound`; zero means that the bound is unknown.
   */
  #record(
    i: number,
    group: number,
    term: number,
    before: LogEnd,
    latest: LogEnd,
  ): LogEnd & { kind: number; bytes: number } {
    const number = (what: number): number => this.#numbers[i * RECORD_INFO_LENGTH + what] ?? 0;
    const record = {
      index: number(RECORD_INFO.index),
      term: number(RECORD_INFO.term),
      time: number(RECORD_INFO.time),
      nextRevision: number(RECORD_INFO.firstRevision) + number(RECORD_INFO.count),
      kind: number(RECORD_INFO.kind),
      bytes: number(RECORD_INFO.bytes),
    };
    const where = `record ${record.index} of term ${record.term}`;
    if (number(RECORD_INFO.group) !== group)
      throw malformed(`${where} belongs to group ${number(RECORD_INFO.group)}, not ${group}`);
    if (record.index !== before.index + 1) throw malformed(`${where} does not follow index ${before.index}`);
    if (record.term < before.term || record.term > term)
      throw malformed(`${where} follows a record of term ${before.term} in an append of term ${term}`);
    if (!KINDS.has(record.kind)) throw malformed(`${where} has kind ${record.kind}, which this version of eraft does not support`);
    const { time, nextRevision } = latest;
    if (record.time < before.time || (time > 0 && record.time - time > STEP_MS_MAX))
      throw malformed(`${where} has log time ${record.time}, which cannot follow ${time}`);
    const firstRevision = number(RECORD_INFO.firstRevision);
    if (
      firstRevision < before.nextRevision ||
      (nextRevision > 0 && firstRevision - nextRevision > REVISIONS_SKIPPED_MAX)
    )
      throw malformed(`${where} starts at revision ${firstRevision}, but the next revision is ${nextRevision}`);
    return record;
  }

  /** Decodes a configuration on receipt, because an invalid one that got committed would fail every replica. */
  #conf(index: number, term: number, start: number, bytes: number): Entry {
    const payload = this.slab.bytes.subarray(start + RECORD_HEADER_BYTES, start + bytes);
    const conf = decodeGroupConf(payload);
    const objection = whyTooOld(conf.level, this.#build);
    if (objection !== '') throw new EraftError('ERAFT_BAD_REQUEST', objection);
    return { index, term, bytes, conf: confStateOf(conf) };
  }

  clear(): void {
    this.slab.clear();
  }
}
