// One request to a node over HTTP. Not fetch: that cannot be told which authority to trust.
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

/** @throws (rejects) the error of the connection, for `tlsReason` and `networkReason`; an AbortError after `timeoutMs` */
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
  request.on('error', () => undefined); // later ones end the body
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  return { status: response.statusCode ?? 0, body: await text(response) };
}
