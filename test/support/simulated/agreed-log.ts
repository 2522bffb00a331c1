// An oracle for the Raft scenarios. It intercepts each node's storage calls to record the entries that are written and
// applied, and checks Log Matching and State Machine Safety.
import assert from 'node:assert/strict';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { RECORD_HEADER_BYTES, type Storage } from '../../../ts/storage/index.js';

/** Identifies a log entry across all replicas. */
export interface Place {
  readonly index: number;
  readonly term: number;
}

/** The part of `RaftNode` that the oracle reads. */
interface KnownLog {
  readonly firstIndex: number;
  termAt(index: number): number;
}

interface Content {
  readonly checksum: number;
  readonly values: readonly string[];
}

const VALUE = /<#\d+#>/g; // the format of the values that `RaftHarness.propose` writes

export class AgreedLog {
  readonly #contents = new Map<string, Content>(); // keyed by `index/term`
  readonly #places = new Map<string, Place>(); // proposed value -> the entry that contains it
  readonly #terms = new Map<number, number>(); // index -> term of the entry applied at that index
  readonly #applied = new Map<number, number>(); // node id -> applied index

  /** Returns the id of the entry that contains `value`, or null if no node has written that entry yet. */
  placeOf(value: string): Place | null {
    return this.#places.get(value) ?? null;
  }

  /** Returns the values of the entry applied at `index`. Empty if no replica has applied that index. */
  valuesAt(index: number): readonly string[] {
    const term = this.#terms.get(index);
    return term === undefined ? [] : (this.#contents.get(`${index}/${term}`)?.values ?? []);
  }

  /** Returns whether any replica has applied the entry that contains `value`. */
  holds(value: string): boolean {
    const place = this.#places.get(value);
    return place !== undefined && this.#terms.get(place.index) === place.term;
  }

  /** The highest index that any replica has applied. */
  get last(): number {
    return Math.max(0, ...this.#terms.keys());
  }

  appliedBy(replica: number): number {
    return this.#applied.get(replica) ?? 0;
  }

  /** Starts observing `storage`. Call it each time the node starts. `raft` returns the node's current Raft core. */
  watch(replica: number, storage: Storage, raft: () => KnownLog): void {
    const { log, stateMachine } = storage;
    this.#applied.set(replica, stateMachine.appliedIndex(META_GROUP));
    const submit = log.submit.bind(log);
    log.submit = (slab, start, end, states, count) => {
      this.#written(slab, start, end);
      return submit(slab, start, end, states, count);
    };
    const [evaluate, apply] = [stateMachine.execute.bind(stateMachine), stateMachine.apply.bind(stateMachine)];
    stateMachine.execute = (group, to) => {
      this.#reached(replica, to, raft());
      return evaluate(group, to);
    };
    stateMachine.apply = (group, to, wantResults, isUrgent) => {
      this.#reached(replica, to, raft());
      return apply(group, to, wantResults, isUrgent);
    };
  }

  /** Log Matching: two entries with the same index and term must have the same checksum. */
  #written(slab: Uint8Array, start: number, end: number): void {
    const bytes = Buffer.from(slab.buffer, slab.byteOffset, slab.length);
    for (let at = start; at < end; ) {
      const payloadEnd = at + RECORD_HEADER_BYTES + bytes.readUInt32LE(at + 4);
      const place = { index: Number(bytes.readBigUInt64LE(at + 16)), term: Number(bytes.readBigUInt64LE(at + 24)) };
      const checksum = bytes.readUInt32LE(at);
      const name = `${place.index}/${place.term}`;
      const known = this.#contents.get(name);
      if (known === undefined) {
        const values = bytes.toString('latin1', at + RECORD_HEADER_BYTES, payloadEnd).match(VALUE) ?? [];
        this.#contents.set(name, { checksum, values });
        for (const value of values) this.#places.set(value, place);
      } else assert.equal(checksum, known.checksum, `two different entries have index ${place.index} and term ${place.term}`);
      at = Math.ceil(payloadEnd / 8) * 8;
    }
  }

  /** State Machine Safety: all replicas must apply the same entry at each index. */
  #reached(replica: number, to: number, raft: KnownLog): void {
    // Entries before `firstIndex` arrived in a snapshot. `RaftHarness.verify` covers them by checking the stores.
    const first = Math.max(this.appliedBy(replica) + 1, raft.firstIndex);
    this.#applied.set(replica, Math.max(this.appliedBy(replica), first - 1));
    for (let index = first; index <= to; index++) {
      const term = raft.termAt(index);
      const agreed = this.#terms.get(index);
      assert.ok(
        term > 0 && (agreed ?? term) === term,
        `${replica} applies ${index}/${term}, another ${index}/${agreed}`,
      );
      this.#terms.set(index, term);
      this.#applied.set(replica, index);
    }
  }
}
