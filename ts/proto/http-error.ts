// Codec for the JSON body of an HTTP error, as far as eraft's own clients read it (docs/reference/http.md).
import { EraftError, isErrorCode } from '../base/errors.js';

/** Encodes the body with which a client port rejects a connection for a TLS problem, before any request is read. */
export function encodeTlsRejection(message: string): string {
  return `${JSON.stringify({ code: 'ERAFT_TLS', message })}\n`;
}

/** Returns undefined if `body` is not an eraft error, such as the error page of a proxy. */
export function decodeHttpError(body: string): EraftError | undefined {
  try {
    const { code, message } = JSON.parse(body) as Readonly<Record<string, unknown>>;
    return isErrorCode(code) && typeof message === 'string' ? new EraftError(code, message) : undefined;
  } catch {
    return undefined;
  }
}
