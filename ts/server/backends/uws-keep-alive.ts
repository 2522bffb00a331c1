// Limits the responses that uWebSockets.js buffers for a client that sends requests but reads nothing. The library keeps
// accepting requests, even after `Connection: close`, and reports a full socket only when it is given a body through
// `tryEnd`. Responses that have no body or that close the connection cannot use that method. A random sample of them
// therefore ends the connection by force. A count per connection is impossible, because requests do not reveal theirs.
import type { ResponseHeaders } from './backend.js';
import type { UwsResponse } from './uws-loader.js';

/** The average number of such responses per connection. Each is smaller than about 1 KiB. */
const RESPONSES_PER_CONNECTION = 256;
/** The first responses of a process are exempt, so that light use is reproducible. */
let exemptResponses = 4_096;

export function shouldEndConnection(): boolean {
  return --exemptResponses < 0 && Math.random() * RESPONSES_PER_CONNECTION < 1;
}

/**
 * Sends a complete response that announces the end of the connection. The library considers it unfinished, and so
 * accepts no further request. The caller must close the connection in a later event-loop turn.
 *
 * @param text - The body, to which a line break is added, or only the length to report, if that is known.
 */
export function sendLastResponse(
  native: UwsResponse,
  status: string,
  headers: ResponseHeaders,
  text: string | number | undefined,
): void {
  const length = typeof text === 'string' ? Buffer.byteLength(`${text}\r\n`) : text;
  const fields = Object.entries({
    ...headers,
    Connection: 'close',
    ...(length !== undefined && { 'Content-Length': length }),
  });
  const lines = [status, ...fields.map((field) => field.join(': ')), '', ...(typeof text === 'string' ? [text] : [])];
  // `writeStatus` adds the protocol's name and the last line break.
  native.cork(() => native.writeStatus(lines.join('\r\n')));
}
