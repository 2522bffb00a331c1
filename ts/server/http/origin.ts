// Rejects requests from web pages other than the node's own web console (cross-site request forgery). eraft requires no
// credentials on loopback, and browsers present client certificates automatically. Without this check, any page open in
// the user's browser could write to the store: forms and scripts can reach 127.0.0.1, and WebSockets have no
// same-origin policy.
import { isIP } from 'node:net';
import type { BackendRequest } from '../backends/backend.js';

/** An error message quotes at most this much of a header. */
const QUOTED_LENGTH_MAX = 100;

/** `header(name)` returns an empty string if the request has no such header. */
type RequestHeaders = Pick<BackendRequest, 'header'>;

/**
 * Returns the reason to reject the request, or undefined if it is allowed.
 *
 * @param isLoopbackOnly - True if the server listens only on a loopback address. A Host header other than localhost or
 *   an IP address then indicates DNS rebinding: an attacker's name that resolves to 127.0.0.1.
 * @param advertisedAddress - Returns the address that this node advertises to clients.
 */
export function checkOrigin(
  request: RequestHeaders,
  isLoopbackOnly: boolean,
  advertisedAddress: () => string,
): string | undefined {
  const origin = request.header('origin');
  if (origin !== '' && !isOwnConsole(request, origin, advertisedAddress)) {
    const advice =
      'open the web console by the IP address or advertised name of this node, or over HTTPS. A proxy must forward the Host header, including its port';
    return `cross-origin requests are not allowed (Origin: ${origin.slice(0, QUOTED_LENGTH_MAX)}); ${advice}`;
  }
  // Requests for images, scripts and iframes have no Origin header, so check Sec-Fetch-Site. The suffix `-site` matches
  // its values `cross-site` and `same-site`, which both mean another origin. Following a link (destination `document`)
  // is allowed, because the linking page cannot read the response.
  if (request.header('sec-fetch-site').endsWith('-site') && request.header('sec-fetch-dest') !== 'document')
    return 'cross-origin requests are not allowed';
  const host = request.header('host');
  if (/^(?:127\.0\.0\.1|localhost):\d+$/.test(host)) return undefined; // the usual hosts need no parsing
  const name = hostName(host);
  if (!isLoopbackOnly || name === '' || isLocalhostOrIp(name)) return undefined;
  return `this server listens only on loopback and does not accept the host name ${name.slice(0, QUOTED_LENGTH_MAX)}; use localhost or 127.0.0.1`;
}

// SAFETY: decides which web pages may send requests.
// Claim:   only a page that this server has served is accepted.
// Why:     Origin equal to Host is not enough, because an attacker can serve a page under a name and then point that
//          name at this server. So either the name is one that an attacker cannot control (an IP address, localhost or
//          the advertised name), or the browser reports a same-origin HTTPS request, for which it has verified the
//          certificate.
// Assumes: pages cannot set the Origin, Host and Sec-Fetch-Site headers.
// Tested:  test/integration/server/origin.test.ts; test/e2e/console/store.test.ts in a browser.
function isOwnConsole(request: RequestHeaders, origin: string, advertisedAddress: () => string): boolean {
  if (request.header('upgrade') !== '') return false; // the web console opens no WebSocket
  if (origin.startsWith('https://')) return request.header('sec-fetch-site') === 'same-origin';
  const host = request.header('host');
  if (origin !== `http://${host}` || request.header('sec-fetch-site').endsWith('-site')) return false;
  return isLocalhostOrIp(hostName(host)) || hostName(host) === hostName(advertisedAddress());
}

function isLocalhostOrIp(name: string): boolean {
  return name === 'localhost' || name.endsWith('.localhost') || isIP(name) !== 0;
}

/** Returns the host of a Host header, without the port and without IPv6 brackets. */
function hostName(header: string): string {
  const bracketed = /^\[([^\]]*)\]/.exec(header);
  return bracketed?.[1] ?? header.replace(/:\d*$/, '').toLowerCase();
}
