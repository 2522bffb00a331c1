// Protects a TLS socket from a client that sends each byte in a record of its own. Node.js allocates a buffer and calls
// JavaScript for every record, and a paused socket still accepts 16,384 of them, so pausing is not enough.
import type { Socket } from 'node:net';
import type { Clock } from '../base/clock.js';
import { isEncrypted } from './identity.js';

export const SMALL_RECORDS_MAX = 256;
const SMALL_RECORD_BYTES = 512;

/**
 * Closes `socket` if, before it has authenticated, more than SMALL_RECORDS_MAX small records arrive in one event-loop
 * turn or wait to be read. Does nothing without TLS.
 */
export function limitSmallRecords(
  socket: Socket,
  clock: Pick<Clock, 'endOfTurn'>,
  isAuthenticated: () => boolean,
): void {
  if (!isEncrypted(socket)) return;
  let count = 0;
  let isResetScheduled = false;
  const reset = (): void => {
    isResetScheduled = false;
    if (socket.readableLength === 0) count = 0;
  };
  const onSmallRecord = (): void => {
    if (++count > SMALL_RECORDS_MAX) socket.destroy();
    if (!isResetScheduled) clock.endOfTurn(reset);
    isResetScheduled = true;
  };
  // No event reports the records that arrive while the socket is paused.
  const push = socket.push.bind(socket);
  socket.push = (record: Buffer | null, encoding) => {
    if (record !== null && record.length < SMALL_RECORD_BYTES && !isAuthenticated()) onSmallRecord();
    return push(record, encoding);
  };
}
