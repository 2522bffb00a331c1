import { type Engine, translated } from './native.js';

/**
 * The persistent state for rollback detection: this data directory's incarnations, and the node's record of its peers'
 * incarnations. No method blocks on disk I/O.
 */
export interface OpeningStore {
  /** The unique id of the current incarnation, as 16 hex digits. All zeros if incarnations are not tracked. */
  readonly current: string;
  /** Returns whether `incarnation` is one of this data directory's. */
  has(opening: string): boolean;
  /**
   * Returns the last value passed to `setMembershipRecord`, in this or an earlier incarnation. Empty if there is none.
   */
  notes(): Uint8Array;
  /** Saves the node's record of its peers. The write is asynchronous and best-effort: a failure is not reported. */
  setNotes(notes: Uint8Array): void;
  /**
   * Marks the directory as possibly rolled back, so that it may lack votes or entries that it acknowledged. Later
   * starts report it as damaged until `Storage.setRepaired`. The write is asynchronous and best-effort.
   */
  setDoubt(why: string): void;
}

export class NativeOpeningStore implements OpeningStore {
  readonly current: string;
  readonly #engine: Engine;

  constructor(engine: Engine) {
    this.#engine = engine;
    this.current = engine.opening();
  }

  has(opening: string): boolean {
    return this.#engine.hasOpening(opening);
  }

  notes(): Uint8Array {
    return this.#engine.notes();
  }

  setNotes(notes: Uint8Array): void {
    translated(() => this.#engine.setNotes(notes));
  }

  setDoubt(why: string): void {
    translated(() => this.#engine.setDoubt(why));
  }
}
