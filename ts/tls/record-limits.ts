// Some TLS records cost much more to receive than to send. This file limits them for unauthenticated clients.
import type { Socket } from 'node:net';
import type { Clock } from '../base/clock.js';
import { isEncrypted } from './identity.js';

export const KEY_UPDATES_MAX = 8;
export const SMALL_RECORDS_MAX = 256;
const SMALL_RECORD_BYTES = 512;

/** Closes `socket` if it exceeds a limit before it has authenticated. Does nothing without TLS. */
export function limitTlsRecords(socket: Socket, clock: Pick<Clock, 'endOfTurn'>, isAuthenticated: () => boolean): void {
  if (!isEncrypted(socket)) return;
  limitKeyUpdates(socket, isAuthenticated);
  limitSmallRecords(socket, clock, isAuthenticated);
}

/**
 * Allows KEY_UPDATES_MAX key updates (TLS 1.3) in total. They yield no plaintext, so backpressure never stops them, and
 * OpenSSL sets no limit. Their only trace is the 'keylog' event for each new secret, which is emitted during the read.
 * Closing the socket there prevents the next read, although OpenSSL still processes the rest of the current one.
 */
function limitKeyUpdates(socket: Socket, isAuthenticated: () => boolean): void {
  let count = 0;
  socket.on('keylog', () => {
    if (!isAuthenticated() && ++count > KEY_UPDATES_MAX) socket.destroy();
  });
}

/**
 * Allows SMALL_RECORDS_MAX small records to arrive in one event-loop turn or to wait to be read. Node.js allocates a
 * buffer and calls JavaScript for every record, and a paused socket still accepts 16,384 of them, so pausing is not
 * enough.
 */
function limitSmallRecords(socket: Socket, clock: Pick<Clock, 'endOfTurn'>, isAuthenticated: () => boolean): void {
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
