import { callNative, type Engine } from './native.js';

/**
 * The persistent state for rollback detection: this data directory's incarnations, and the node's record of its peers'
 * incarnations. No method blocks on disk I/O.
 */
export interface IncarnationStore {
  /** The unique id of the current incarnation, as 16 hex digits. All zeros if incarnations are not tracked. */
  readonly current: string;
  /** Returns whether `incarnation` is one of this data directory's. */
  has(incarnation: string): boolean;
  /**
   * Returns the last value passed to `setMembershipRecord`, in this or an earlier incarnation. Empty if there is none.
   */
  membershipRecord(): Uint8Array;
  /** Saves the node's record of its peers. The write is asynchronous and best-effort: a failure is not reported. */
  setMembershipRecord(record: Uint8Array): void;
  /**
   * Marks the directory as possibly rolled back, so that it may lack votes or entries that it acknowledged. Later
   * starts report it as damaged until `Storage.setRepaired`. The write is asynchronous and best-effort.
   */
  setRollbackSuspected(reason: string): void;
}

export class NativeIncarnationStore implements IncarnationStore {
  readonly current: string;
  readonly #engine: Engine;

  constructor(engine: Engine) {
    this.#engine = engine;
    this.current = engine.opening();
  }

  has(incarnation: string): boolean {
    return this.#engine.hasOpening(incarnation);
  }

  membershipRecord(): Uint8Array {
    return this.#engine.notes();
  }

  setMembershipRecord(record: Uint8Array): void {
    callNative(() => this.#engine.setNotes(record));
  }

  setRollbackSuspected(reason: string): void {
    callNative(() => this.#engine.setDoubt(reason));
  }
}
