// A single HTTP GET request to a node. `fetch` is not used because it cannot be given a custom certificate authority.
import { once } from 'node:events';
import { get, type IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import { loadTls } from '../tls/load.js';
import type { ClientTlsOptions } from '../tls/options.js';
import { parseHostPort } from '../transport/address.js';

export interface GetOptions {
  readonly timeoutMs: number;
  readonly tls?: ClientTlsOptions | undefined;
  readonly token?: string | undefined;
}

/**
 * @throws The unwrapped connection error, which `tlsReason` and `networkReason` can describe, or an AbortError after
 *   `timeoutMs`.
 */
export async function httpGet(
  endpoint: string,
  path: string,
  o: GetOptions,
): Promise<{ status: number; body: string }> {
  const place = parseHostPort(endpoint);
  const tls = o.tls && (await loadTls(o.tls));
  const request = get({
    ...place,
    path,
    headers: o.token === undefined ? {} : { authorization: `Bearer ${o.token}` },
    signal: AbortSignal.timeout(o.timeoutMs),
    ...(tls === undefined ? { agent: false } : { createConnection: () => tls.connect(place) }),
  });
  request.on('error', () => undefined); // A later error is reported by the response stream.
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  return { status: response.statusCode ?? 0, body: await text(response) };
}
