// Limits the responses that uWebSockets.js buffers for a client that sends requests but reads nothing. The library
// keeps accepting requests, even after `Connection: close`, and reports a full socket only when it is given a body
// through `tryEnd`. Responses that have no body or that close the connection cannot use that method. The server
// therefore closes the connection by force after a random sample of those responses. It cannot count them per
// connection instead, because the library's API does not identify the connection of a request.
import type { ResponseHeaders } from './backend.js';
import type { UwsResponse } from './uws-loader.js';

/** On average, one in this many responses without `tryEnd` closes its connection. Each is below about 1 KiB. */
const RESPONSES_PER_CONNECTION = 256;
/**
 * The first responses of a thread are not sampled, so that a lightly used server behaves deterministically. This state
 * and `Math.random` are not injected, because the simulator does not run this backend.
 */
let exemptResponses = 4_096;

/** Counts a response that cannot use `tryEnd`, and returns true if it is in the sample. */
export function shouldEndConnection(): boolean {
  return --exemptResponses < 0 && Math.random() * RESPONSES_PER_CONNECTION < 1;
}

/**
 * Sends a complete response that announces the end of the connection. The library considers it unfinished, and so
 * accepts no further request. The caller must close the connection in a later event-loop turn.
 *
 * @param bodyOrLength - A string is sent as the body, followed by CRLF. A number is sent as the Content-Length, without
 *   a body. If undefined, neither is sent.
 */
export function sendLastResponse(
  native: UwsResponse,
  status: string,
  headers: ResponseHeaders,
  bodyOrLength: string | number | undefined,
): void {
  const length = typeof bodyOrLength === 'string' ? Buffer.byteLength(`${bodyOrLength}\r\n`) : bodyOrLength;
  const fields = Object.entries({
    ...headers,
    Connection: 'close',
    ...(length !== undefined && { 'Content-Length': length }),
  });
  const bodyLines = typeof bodyOrLength === 'string' ? [bodyOrLength] : [];
  const lines = [status, ...fields.map((field) => field.join(': ')), '', ...bodyLines];
  // Pass the whole response as the status line. `writeStatus` prepends "HTTP/1.1 " and appends the final CRLF.
  native.cork(() => native.writeStatus(lines.join('\r\n')));
}
