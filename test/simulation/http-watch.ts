// A client of /v1/watch, which streams changes as server-sent events (docs/reference/http.md).
import { EraftError } from '../../ts/base/errors.js';
import type { ChangeBatch } from '../../ts/client/key-value.js';
import type { ClientNetwork, ClientProcess } from './client-network.js';
import type { HttpResponse } from './http-exchange.js';
import { buildRequest, errorOfResponse } from './http-requests.js';

/** Longer than the interval of the server's keep-alive comments. */
const SILENCE_MS_MAX = 8_000;

/**
 * Watches all keys through one node. Without a cursor, the watch starts with the existing keys. It ends when the
 * connection does, and throws an `EraftError` if the server reports one.
 */
export async function* watchOverHttp(
  network: ClientNetwork,
  client: ClientProcess,
  address: string,
  { cursor, signal }: { readonly cursor: string | undefined; readonly signal: AbortSignal },
): AsyncGenerator<ChangeBatch<string, string>> {
  let input = '';
  /** Null if the connection broke or timed out, and undefined while it is open. */
  let response: HttpResponse | null | undefined;
  let wake = (): void => undefined;
  const end = (result: HttpResponse | null): void => {
    response ??= result;
    wake();
  };
  const onChunk = (chunk: Buffer): void => {
    input += chunk.toString();
    wake();
  };
  const onAbort = (): void => end(null);
  signal.addEventListener('abort', onAbort);
  const request = buildRequest('GET', '/v1/watch', { initial: 'true', cursor });
  const disconnect = network.request(client, address, request, end, onChunk);
  try {
    for (;;) {
      const eventEnd = input.indexOf('\n\n');
      if (signal.aborted) throw new EraftError('ERAFT_ABORTED', 'the watch was aborted');
      if (eventEnd >= 0) {
        const batch = parseEvent(input.slice(0, eventEnd));
        input = input.slice(eventEnd + 2);
        if (batch !== undefined) yield batch;
      } else if (response !== undefined) break;
      else {
        const timer = client.clock.after(SILENCE_MS_MAX, () => end(null));
        await new Promise<void>((resolve) => {
          wake = resolve;
        });
        timer.cancel();
      }
    }
    if (response !== null && response.status !== 200) throw errorOfResponse(response.body.toString());
  } finally {
    signal.removeEventListener('abort', onAbort);
    disconnect();
  }
}

/** Returns undefined for a keep-alive comment. */
function parseEvent(text: string): ChangeBatch<string, string> | undefined {
  const field = (name: string): string | undefined => new RegExp(`^${name}: (.*)$`, 'm').exec(text)?.[1];
  const data = field('data');
  if (data === undefined) return undefined;
  if (field('event') === 'problem') throw errorOfResponse(data);
  return { changes: JSON.parse(data), cursor: field('id') ?? '' };
}
