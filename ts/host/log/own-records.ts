import { encodeGroupConf } from '../../proto/group-conf.js';
import { encodeSplit } from '../../proto/split-record.js';
import type { ShardOrigin } from '../../proto/splitting.js';
import type { Entry } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import { RECORD_HEADER_BYTES, RECORD_KINDS } from '../../storage/index.js';
import type { ConfRecords } from '../members/conf-records.js';
import type { Members } from '../members/group-members.js';
import { confOfNewborn, type Splits } from '../shards/splits.js';
import type { Applier } from './applier.js';
import type { Gathered, Proposals } from './proposals.js';
import type { Records } from './records.js';
import { recordBytes } from './stage.js';

/** The parts of a replica that `LeaderEntries` uses. */
interface Owner {
  readonly id: number;
  readonly node: RaftNode;
  readonly applier: Applier;
  readonly proposals: Proposals<unknown>;
  readonly splits: Splits;
}

/**
 * Creates the entries that a leader appends on its own behalf: the no-op entry of its term, configurations and splits.
 */
export class OwnRecords {
  readonly #group: Owner;
  readonly #records: Records;
  readonly #confs: ConfRecords;
  readonly #membership: Members;
  #blank: Entry = { index: 0, term: 0, bytes: 0 };

  constructor(group: Owner, records: Records, confs: ConfRecords, membership: Members) {
    this.#group = group;
    this.#records = records;
    this.#confs = confs;
    this.#membership = membership;
  }

  /** The last no-op entry that this replica created. */
  get blank(): Entry {
    return this.#blank;
  }

  /** Builds the record for the no-op entry with which this replica's leadership starts. */
  begin(blank: Entry): void {
    this.#blank = blank;
    this.#records.lead();
    this.#confs.newLeadership(blank.index);
    this.#records.seal(blank, RECORD_KINDS.noop, this.#group.proposals.lone(this.#membership.drawn));
  }

  /** Proposes the next configuration, if one is needed. Only one can be uncommitted at a time. */
  proposeConf(): void {
    const { node, proposals } = this.#group;
    const next = this.#confs.next(node, this.#mayChange());
    if (next === null) return;
    const record = proposals.lone(next.payload);
    const proposed = node.proposeConf(sizeOf(record), next.configuration);
    if ('refused' in proposed) return;
    this.#confs.proposed(proposed.index);
    this.#seal(proposed.index, RECORD_KINDS.conf, record);
  }

  /** Returns the reason why the group cannot split now, or an empty string if it can. */
  objectionToSplit(): string {
    return this.#mayChange() ? this.#confs.objectionToSplit(this.#group.node) : 'another split is in progress';
  }

  /** Returns an empty string if the split was appended to the log, or otherwise the reason why it has to wait. */
  split(key: Uint8Array, id: number, origin: ShardOrigin): string {
    const { node, proposals, splits } = this.#group;
    const conf = encodeGroupConf(confOfNewborn(this.#membership.conf, this.#group.id, origin));
    const record = proposals.lone(encodeSplit({ group: id, key, conf }));
    const proposed = node.propose(sizeOf(record));
    if ('refused' in proposed) return 'too many log entries are waiting for a quorum';
    this.#seal(proposed.index, RECORD_KINDS.split, record);
    splits.appended(proposed.index);
    return '';
  }

  /**
   * Returns whether no split is in progress. A leader knows all splits in its log only after applying its no-op entry.
   */
  #mayChange(): boolean {
    const { applier, splits } = this.#group;
    return applier.applied >= this.#blank.index && splits.isOver(applier.applied);
  }

  #seal(index: number, kind: number, record: Gathered<unknown>): void {
    this.#records.seal({ index, term: this.#group.node.term, bytes: sizeOf(record) }, kind, record);
  }
}

function sizeOf(record: Gathered<unknown>): number {
  return recordBytes(record.end - record.start - RECORD_HEADER_BYTES);
}
