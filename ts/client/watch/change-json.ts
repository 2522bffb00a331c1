// Converts a watch event to the JSON that the HTTP API and the CLI print.
import { toJsonBytes } from '../../base/bytes.js';
import type { Change } from '../key-value.js';

export function changeToJson(change: Change<Uint8Array, Uint8Array>): object {
  if (change.type === 'put')
    return {
      ...change,
      key: toJsonBytes(change.key),
      value: change.collection ? undefined : toJsonBytes(change.value),
    };
  return change.type === 'delete' ? { ...change, key: toJsonBytes(change.key) } : change;
}
