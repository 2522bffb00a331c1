// Converts a watch event to the JSON that the HTTP API and the CLI print.
import { jsonBytes } from '../../base/bytes.js';
import type { Change } from '../key-value.js';

export function changeToJson(change: Change<Uint8Array, Uint8Array>): object {
  if (change.type === 'put') return { ...change, key: jsonBytes(change.key), value: jsonBytes(change.value) };
  return change.type === 'delete' ? { ...change, key: jsonBytes(change.key) } : change;
}
