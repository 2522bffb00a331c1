// The WebSocket opening handshake (RFC 6455, section 4): one HTTP request and its response.
import { createHash } from 'node:crypto';
import type { ErrorCode } from '../../base/errors.js';
import { decodeHttpError } from '../../proto/http-error.js';
import { CLOSE_CODE, WebSocketProtocolError } from './message-reader.js';

/** The limit on the size of the server's HTTP response to the upgrade request. */
export const RESPONSE_BYTES_MAX = 16 * 1024;
export const HEADERS_END = '\r\n\r\n';

/** The constant that RFC 6455 appends to the key to compute Sec-WebSocket-Accept. */
const ACCEPT_GUID = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11';

/**
 * @param address - The server's `host:port`.
 * @param key - The Sec-WebSocket-Key: 16 random bytes in base64.
 * @param token - The client's access token, if any.
 */
export function buildUpgradeRequest(address: string, path: string, key: string, token?: string): string {
  const lines = [
    `GET ${path} HTTP/1.1`,
    `Host: ${address}`,
    'Upgrade: websocket',
    'Connection: Upgrade',
    `Sec-WebSocket-Key: ${key}`,
    'Sec-WebSocket-Version: 13',
    ...(token === undefined ? [] : [`Authorization: Bearer ${token}`]),
  ];
  return lines.join('\r\n') + HEADERS_END;
}

/** The server rejected the upgrade with an HTTP error. */
export class HandshakeRejectedError extends WebSocketProtocolError {
  readonly status: number;
  /** The code in the response body, if it has one. */
  readonly errorCode: ErrorCode | undefined;

  constructor(status: number, body: string) {
    const error = decodeHttpError(body);
    // An eraft node gives its reason in one short line of text. Drop any other body, such as a proxy's HTML error page.
    const line = /^[^<\n]{1,400}\n?$/.test(body) ? body.trim() : undefined;
    super(CLOSE_CODE.protocol, error?.message ?? (line || `the server responded with HTTP status ${status}`));
    this.status = status;
    this.errorCode = error?.code;
  }
}

/**
 * Returns the body length of a response that rejects the upgrade, or 0 if the response accepts it. `head` is the status
 * line and the headers.
 */
export function rejectionBodyBytes(head: string): number {
  if (/^HTTP\/1\.1 101/.test(head)) return 0;
  return Number(/\r\ncontent-length: *(\d+)/i.exec(head)?.[1] ?? 0);
}

/**
 * @param head - The status line and the headers.
 * @param body - The bytes after the headers, as text.
 * @throws HandshakeRejectedError if the status is not 101, or WebSocketProtocolError if the response is not a valid
 *   upgrade for `key`.
 */
export function validateUpgradeResponse(head: string, body: string, key: string): void {
  const [statusLine = '', ...lines] = head.split('\r\n');
  const code = /^HTTP\/1\.1 (\d{3})(?: |$)/.exec(statusLine)?.[1];
  if (code === undefined) throw invalidHandshake('the response is not HTTP');
  if (code !== '101') throw new HandshakeRejectedError(Number(code), body);
  const headers = new Map<string, string>();
  for (const line of lines) {
    const colon = line.indexOf(':');
    headers.set(line.slice(0, colon).toLowerCase(), line.slice(colon + 1).trim());
  }
  const isWebSocketUpgrade = headers.get('upgrade')?.toLowerCase() === 'websocket';
  const connectionOptions = headers
    .get('connection')
    ?.toLowerCase()
    .split(/\s*,\s*/);
  if (!isWebSocketUpgrade || connectionOptions?.includes('upgrade') !== true)
    throw invalidHandshake('the response does not upgrade to WebSocket');
  const accept = createHash('sha1')
    .update(key + ACCEPT_GUID)
    .digest('base64');
  if (headers.get('sec-websocket-accept') !== accept)
    throw invalidHandshake('the Sec-WebSocket-Accept header is wrong');
  if (headers.has('sec-websocket-extensions') || headers.has('sec-websocket-protocol'))
    throw invalidHandshake('the server selected an extension or subprotocol that was not offered');
}

function invalidHandshake(reason: string): WebSocketProtocolError {
  return new WebSocketProtocolError(CLOSE_CODE.protocol, `the server is not an eraft node: ${reason}`);
}
