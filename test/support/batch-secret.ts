import { TableReader } from '../../ts/proto/table-reader.js';

/** Returns the session secret of a command batch as 16 hex digits. */
export function decodeSecret(body: Uint8Array): string {
  return new TableReader(body).hex(3);
}
