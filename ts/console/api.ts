// Requests to the HTTP API (docs/reference/http.md) of the node that served the console. Paths are relative, so the
// console also works behind a proxy that adds a path prefix.

/**
 * The token is kept in sessionStorage, so it is discarded with the tab. Unlike a cookie, it is never attached to
 * cross-site requests.
 */
const TOKEN_STORAGE_KEY = 'eraft-token';
/** Longer than the server-side timeout, so that the node's own error arrives first. */
const REQUEST_TIMEOUT_MS = 12_000;

export const tokenStore = {
  get: (): string | null => sessionStorage.getItem(TOKEN_STORAGE_KEY),
  set: (secret: string): void => sessionStorage.setItem(TOKEN_STORAGE_KEY, secret),
  clear: (): void => sessionStorage.removeItem(TOKEN_STORAGE_KEY),
};

/** A response with a non-2xx status. */
export class HttpError extends Error {
  readonly status: number;
  readonly body: Readonly<Record<string, unknown>>;

  constructor(status: number, body: Readonly<Record<string, unknown>>) {
    super(String(body.message ?? `HTTP status ${status}`));
    this.status = status;
    this.body = body;
  }
}

/** Returns the HTTP status of a failed request, or 0 if there was no response. */
export function httpStatusOf(error: unknown): number {
  return error instanceof HttpError ? error.status : 0;
}

export function errorMessage(error: unknown): string {
  const text =
    error instanceof HttpError || error instanceof RangeError ? error.message : 'this node is not responding';
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}

/**
 * Returns whether a failed write may nevertheless have been applied. A RangeError comes from form validation, so no
 * request was sent.
 */
export function isOutcomeUnknown(error: unknown): boolean {
  if (error instanceof RangeError) return false;
  return !(error instanceof HttpError) || (error.status >= 500 && error.body.outcome !== 'not-applied');
}

/**
 * Sends an authenticated request. It times out after `REQUEST_TIMEOUT_MS` unless `init` has its own signal.
 *
 * @throws HttpError
 */
export async function request(path: string, init: RequestInit = {}): Promise<Response> {
  const secret = tokenStore.get();
  const headers = secret === null ? {} : { Authorization: `Bearer ${secret}` };
  const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
  const response = await fetch(`v1/${path}`, { signal, ...init, headers, cache: 'no-store' });
  if (response.ok) return response;
  throw new HttpError(response.status, await response.json().catch(() => ({})));
}

export async function requestJson<T>(path: string, init?: RequestInit): Promise<T> {
  return (await request(path, init)).json();
}

/** Yields the lines of the response body as they arrive. Leaving the loop cancels the request. */
export async function* readLines({ body }: Response): AsyncGenerator<string> {
  if (body === null) return;
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let partialLine = '';
  try {
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const lines = chunk.value.split('\n');
      lines[0] = partialLine + lines[0];
      partialLine = lines.pop() ?? '';
      yield* lines;
    }
  } finally {
    reader.cancel().catch(() => undefined);
  }
}

/** Runs `step` repeatedly, waiting `pauseMs` after each run. Returns a function that stops the loop. */
export function poll(pauseMs: number, step: (signal: AbortSignal) => Promise<void>): () => void {
  const controller = new AbortController();
  const run = async (): Promise<void> => {
    while (!controller.signal.aborted) {
      await step(controller.signal);
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  };
  void run();
  return () => controller.abort();
}
