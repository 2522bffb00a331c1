import type { DamageRecord } from '../../ts/storage/index.js';
import type { StoreDamage } from '../support/memory-disks.js';

/**
 * - `unnoticed`: a file is damaged, but the node has not read it yet.
 * - `unopenable`: the store cannot be opened, so the node's next start replaces it.
 * - `confirming`, `discarding`, `rebuilding`: the steps in docs/internals/store-repair.md.
 */
export type StorePhase = 'intact' | 'unnoticed' | 'unopenable' | 'confirming' | 'discarding' | 'rebuilding';

/** The simulator's view of a node's store, which it keeps while the node is down. */
export class StoreCondition {
  phase: StorePhase = 'intact';
  /** Whether the store has injected damage. */
  hasDamagedFile = false;
  hasDiscardedSinceDamage = false;
  /** True from injected damage until the store is intact again. False while a store is replaced for lack of space. */
  hasFailed = false;
  #isDiscardPending = false;

  /** Whether the node has noticed the damage, and has not begun to discard the store yet. */
  get isDamageKnown(): boolean {
    return this.phase === 'confirming';
  }

  /** Whether the state of all groups is gone, or is about to go. */
  get isStateLost(): boolean {
    return this.phase === 'unopenable' || this.phase === 'discarding';
  }

  onDamaged(damage: StoreDamage | undefined): void {
    this.hasDamagedFile = damage !== undefined;
    this.hasFailed ||= this.hasDamagedFile;
    this.hasDiscardedSinceDamage = false;
    this.phase = damage === undefined ? 'intact' : damage === 'manifest' ? 'unopenable' : 'unnoticed';
  }

  onDiscardStarted(): void {
    this.#isDiscardPending = true;
    this.hasDiscardedSinceDamage = true;
    this.phase = 'discarding';
  }

  /** Called when the request to discard the store has succeeded or failed. */
  onDiscardEnded(): void {
    this.#isDiscardPending = false;
  }

  /** A start completes a discard that was recorded. If the damage remains, the node must ask its peers again. */
  onOpened({ reason }: DamageRecord): void {
    this.#isDiscardPending = false;
    if (this.phase === 'discarding' && reason !== null) this.phase = 'confirming';
  }

  /** Updates the phase from the running node's own record of its damage. */
  observe({ reason, missing }: DamageRecord): void {
    if (this.#isDiscardPending) return;
    if (reason !== null) this.phase = this.phase === 'discarding' ? 'discarding' : 'confirming';
    else if (missing.length > 0) {
      // Damage that was injected after the discard outlasts the rebuild.
      if (this.hasDiscardedSinceDamage) this.hasDamagedFile = false;
      this.phase = 'rebuilding';
    } else if (this.phase !== 'unopenable') this.phase = this.hasDamagedFile ? 'unnoticed' : 'intact';
    if (this.phase === 'intact') this.hasFailed = false;
  }
}
