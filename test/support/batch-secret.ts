import { TableReader } from '../../ts/proto/table-reader.js';

/** The position of `secret` among the fields of `CommandBatch` in proto/command.fbs. */
const SECRET_SLOT = 3;

/** Returns the session secret of a command batch as 16 hex digits. */
export function decodeSecret(body: Uint8Array): string {
  return new TableReader(body).hex(SECRET_SLOT);
}
