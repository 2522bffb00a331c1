import type { EraftError, Outcome } from '../base/errors.js';
import { Call } from './call.js';

/** A call that sends nothing, and waits for a local event. */
export class WaitingCall extends Call {
  readonly withdraw: Call['withdraw'];
  readonly timeoutError: Call['timeoutError'];

  constructor(
    deadline: number,
    reject: (error: unknown) => void,
    withdraw: () => Outcome | undefined,
    timeoutError: (outcome: Outcome | undefined) => EraftError,
    resolve?: () => void,
  ) {
    super(deadline, reject, resolve);
    this.withdraw = withdraw;
    this.timeoutError = timeoutError;
  }
}
