// Requests to the node that served the page: docs/http.md. Paths are relative, so a proxy may put the node below one of its own.

/** Ends with the tab. It is no cookie, so the browser never sends it for another page. */
const TOKEN = 'eraft-token';
/** Longer than a node waits for its cluster. */
const PATIENCE_MS = 12_000;

export const token = {
  get: (): string | null => sessionStorage.getItem(TOKEN),
  set: (secret: string): void => sessionStorage.setItem(TOKEN, secret),
  forget: (): void => sessionStorage.removeItem(TOKEN),
};

/** An answer that is no success. */
export class Refusal extends Error {
  readonly status: number;
  readonly body: Readonly<Record<string, unknown>>;

  constructor(status: number, body: Readonly<Record<string, unknown>>) {
    super(String(body.message ?? `HTTP status ${status}`));
    this.status = status;
    this.body = body;
  }
}

/** 0: there was no answer. */
export function statusOf(error: unknown): number {
  return error instanceof Refusal ? error.status : 0;
}

export function reasonOf(error: unknown): string {
  const text = error instanceof Refusal || error instanceof RangeError ? error.message : 'this node does not answer';
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}

/** Of a change. A RangeError is a mistake in a form, which was never sent. */
export function mayHaveHappened(error: unknown): boolean {
  if (error instanceof RangeError) return false;
  return !(error instanceof Refusal) || (error.status >= 500 && error.body.outcome !== 'not-applied');
}

/** Without a signal, it gives up by itself. @throws Refusal (rejects) */
export async function request(path: string, init: RequestInit = {}): Promise<Response> {
  const secret = token.get();
  const headers = secret === null ? {} : { Authorization: `Bearer ${secret}` };
  const signal = AbortSignal.timeout(PATIENCE_MS);
  const response = await fetch(`v1/${path}`, { signal, ...init, headers, cache: 'no-store' });
  if (response.ok) return response;
  throw new Refusal(response.status, await response.json().catch(() => ({})));
}

export async function ask<T>(path: string, init?: RequestInit): Promise<T> {
  return (await request(path, init)).json();
}

/** As they arrive. Who stops reading ends the request. */
export async function* linesOf({ body }: Response): AsyncGenerator<string> {
  if (body === null) return;
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  try {
    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      const lines = read.value.split('\n');
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? '';
      yield* lines;
    }
  } finally {
    reader.cancel().catch(() => undefined);
  }
}

/** Runs `step` again and again, never twice at once. Returns how to stop that. */
export function repeat(pauseMs: number, step: (signal: AbortSignal) => Promise<void>): () => void {
  const stop = new AbortController();
  const run = async (): Promise<void> => {
    while (!stop.signal.aborted) {
      await step(stop.signal);
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  };
  void run();
  return () => stop.abort();
}
