// The size limits of keys, values and batches: the errors that report a violation, and the check of a single key.

import { assertBytes, type Bytes, byteLength } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';

export function keyEmpty(): EraftError {
  return new EraftError('ERAFT_KEY_EMPTY', 'the key is empty');
}

export function keyTooLarge(bytes: number, bytesMax: number): EraftError {
  return new EraftError('ERAFT_KEY_TOO_LARGE', `the key has ${bytes} bytes; the limit is ${bytesMax}`, {
    bytes,
    bytesMax,
  });
}

export function valueTooLarge(bytes: number, bytesMax: number): EraftError {
  return new EraftError('ERAFT_VALUE_TOO_LARGE', `the value has ${bytes} bytes; the limit is ${bytesMax}`, {
    bytes,
    bytesMax,
  });
}

export function batchTooLarge(size: number, sizeMax: number, unit: 'bytes' | 'commands' | 'keys'): EraftError {
  const message = `the call needs a batch of ${size} ${unit}, but the limit is ${sizeMax}; split it into smaller calls`;
  return new EraftError('ERAFT_BATCH_TOO_LARGE', message, unit === 'bytes' ? { bytes: size, bytesMax: sizeMax } : {});
}

export function tooManyRanges(count: number, countMax: number): EraftError {
  const message = `the transaction checks ${count} ranges, but the limit is ${countMax} (transactionRangesMax); use fewer, wider ranges`;
  return new EraftError('ERAFT_BATCH_TOO_LARGE', message);
}

/** @throws TypeError, ERAFT_KEY_EMPTY or ERAFT_KEY_TOO_LARGE */
export function validateKey(key: Bytes): void {
  assertBytes(key, 'key');
  const bytes = byteLength(key);
  if (bytes === 0) throw keyEmpty();
  if (bytes > LIMITS.keyBytesMax) throw keyTooLarge(bytes, LIMITS.keyBytesMax);
}
