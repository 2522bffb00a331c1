// Helpers that extract the reason from a TLS rejection. All causes share the code ERAFT_TLS, so tests compare the
// reasons with golden files.
import assert from 'node:assert/strict';
import { decodeError } from '../../../ts/proto/connection-frames.js';
import { frameBody } from '../../../ts/proto/frame.js';
import { decodeHttpError } from '../../../ts/proto/http-error.js';
import { PEER_FRAME, PEER_PREFIX_BYTES, readPeerPrefix } from '../../../ts/proto/peer-frames.js';
import { decodePeerRefusal } from '../../../ts/proto/peer-hello.js';

/** Asserts that an HTTP or Redis port responded with ERAFT_TLS, and returns the reason. */
export function clientRejectionReason(response: string): string {
  const httpError = decodeHttpError(/^HTTP\/1.1 403.*\r\n\r\n(.*)/s.exec(response)?.[1] ?? '');
  const reason =
    httpError?.code === 'ERAFT_TLS' ? httpError.message : /^-ERR ERAFT_TLS: ([^\r\n]+)/.exec(response)?.[1];
  assert.ok(reason !== undefined, `not a TLS rejection: ${response}`);
  return reason;
}

/** Asserts that a peer port rejected a connection or a join request with ERAFT_TLS, and returns the reason. */
export function peerRejectionReason(response: string): string {
  const frame = new Uint8Array(Buffer.from(response, 'latin1'));
  const { kind } = readPeerPrefix(frame, 0, frame.length);
  const body = frame.slice(PEER_PREFIX_BYTES);
  if (kind === PEER_FRAME.joinReply) {
    const { code, message } = decodeError(frameBody(body));
    assert.equal(code, 'ERAFT_TLS');
    return message;
  }
  assert.equal(kind, PEER_FRAME.refusal);
  const { code, reason } = decodePeerRefusal(body);
  assert.equal(code, 'ERAFT_TLS');
  return reason;
}

/** Masks the validity dates of certificates, which OpenSSL prints as "Jan  2 03:04:05 2026 GMT". */
export function maskDates(text: string): string {
  return text.replaceAll(/\w{3} +\d+ [\d:]{8} \d{4} GMT/g, '<date>');
}
