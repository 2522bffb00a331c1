import type { Clock } from '../../base/clock.js';
import type { AccountsCopy } from './accounts.js';

/** Resolves once its thread uses `accounts`, and has closed the callers that are no longer valid. */
export type AccountsSubscriber = (accounts: AccountsCopy) => Promise<void>;

/** Sends each change of the accounts to the listener threads, and tracks whether they enforce it. */
export class AccountsSubscribers {
  /** Each subscriber's confirmation of the latest copy. It resolves with false if the subscriber has failed. */
  readonly #confirmations = new Map<AccountsSubscriber, Promise<boolean>>();

  get isEmpty(): boolean {
    return this.#confirmations.size === 0;
  }

  /** The subscriber must start with the current accounts, so it has nothing to confirm yet. */
  add(subscriber: AccountsSubscriber): void {
    this.#confirmations.set(subscriber, Promise.resolve(true));
  }

  delete(subscriber: AccountsSubscriber): void {
    this.#confirmations.delete(subscriber);
  }

  publish(accounts: AccountsCopy): void {
    for (const subscriber of this.#confirmations.keys()) {
      const confirmation = subscriber(accounts).then(
        () => true,
        () => false,
      );
      this.#confirmations.set(subscriber, confirmation);
    }
  }

  /** Resolves when each subscriber has confirmed the latest copy, or has failed. */
  confirmations(): Promise<boolean[]> {
    return Promise.all(this.#confirmations.values());
  }

  /** Resolves with true if all subscribers confirm the latest copy before `deadline`. */
  haveConfirmedBy(clock: Clock, deadline: number): Promise<boolean> {
    return new Promise((resolve) => {
      const timer = clock.after(Math.max(1, deadline - clock.now()), () => resolve(false));
      void this.confirmations().then((confirmations) => {
        timer.cancel();
        resolve(!confirmations.includes(false));
      });
    });
  }
}
