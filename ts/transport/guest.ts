import { connect } from 'node:net';
import { EraftError } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';
import { encodeJoinFrame, PEER_FRAME } from '../proto/peer-frames.js';
import { tlsReason } from '../tls/reasons.js';
import type { Tls } from '../tls/tls.js';
import { parseHostPort } from './address.js';
import { FrameReader } from './frame-reader.js';
import { TcpLink } from './tcp-link.js';

/**
 * Sends one request to a node's peer port, on behalf of a node that is not a member yet.
 *
 * @param request - A complete client frame.
 * @returns The client frame with the response.
 * @throws Error (as a rejection) if no eraft node responds at `address`, or EraftError `ERAFT_TLS` if TLS fails.
 */
export function askAsGuest(address: string, question: Uint8Array, timeoutMs: number, tls?: Tls): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    const place = parseHostPort(address);
    const socket = tls?.connect(place, 0) ?? connect(place);
    const unexpected = (): never => {
      throw new Error('unexpected frame instead of a join response');
    };
    const link = new TcpLink(socket, new FrameReader(LIMITS.peerFrameBytesMax), 0, {
      hello: unexpected,
      refusal: (_, { code, reason: why }) => reject(new EraftError(code, `${address}: ${why}`)),
      frame: unexpected,
      guest: (_, kind, frame) => (kind === PEER_FRAME.joinReply ? resolve(frame.slice()) : unexpected()),
      garbage: (_, error) => reject(error),
      closed: ({ error }, why) => {
        const fault = tlsReason(error);
        reject(
          fault ? new EraftError('ERAFT_TLS', `${address}: ${fault}`) : new Error(why || 'the connection was closed'),
        );
      },
    });
    socket.on('data', (chunk) => link.push(chunk));
    socket.once(tls === undefined ? 'connect' : 'secureConnect', () => {
      link.send(encodeJoinFrame(PEER_FRAME.joinRequest, question), []);
      link.flush();
    });
    const patience = setTimeout(() => link.close('timed out waiting for a response'), timeoutMs);
    socket.once('close', () => clearTimeout(patience));
  });
}
