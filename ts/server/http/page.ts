// Serves the built files of the web console. They contain no data and are needed to sign in, so they require no
// authentication.
import { createHash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import type { FrontRequest } from '../fronts/front.js';
import { type Answer, HttpProblem } from './problem.js';

const TYPES: ReadonlyMap<string, string> = new Map([
  ['/', 'text/html; charset=utf-8'],
  ['/page.js', 'text/javascript; charset=utf-8'],
  ['/page.css', 'text/css; charset=utf-8'],
  ['/icon.svg', 'image/svg+xml'],
]);

/**
 * The policy is strict, because the console displays untrusted keys and values while it holds an administrator's token.
 */
const POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
];

const HEADERS = {
  'Content-Security-Policy': POLICY.join('; '),
  'X-Content-Type-Options': 'nosniff',
  'Referrer-Policy': 'same-origin',
  'Cache-Control': 'no-cache',
  Vary: 'Accept-Encoding',
};

interface Loaded {
  readonly plain: Uint8Array;
  readonly packed: Uint8Array;
  readonly tag: string;
}

export class PageFiles {
  readonly #loaded = new Map<string, Promise<Loaded>>();

  has(path: string): boolean {
    return TYPES.has(path);
  }

  /** Returns the requested file. `has(request.path)` must be true. */
  async answer(request: FrontRequest): Promise<Answer> {
    const { path } = request;
    const loading = this.#loaded.get(path) ?? this.#load(path);
    this.#loaded.set(path, loading);
    const { plain, packed, tag } = await loading;
    const headers = { ...HEADERS, 'Content-Type': TYPES.get(path) ?? '', ETag: tag };
    if (request.header('if-none-match') === tag) return { status: 304, headers, body: '' };
    if (!/\bgzip(,|$)/.test(request.header('accept-encoding'))) return { status: 200, headers, body: plain };
    return { status: 200, headers: { ...headers, 'Content-Encoding': 'gzip' }, body: packed };
  }

  #load(path: string): Promise<Loaded> {
    return load(path === '/' ? '/index.html' : path).catch(() => {
      this.#loaded.delete(path);
      const why = 'cannot read the files of the web console; if your program is bundled, exclude eraft from the bundle';
      throw new HttpProblem(404, 'PATH_NOT_FOUND', null, why);
    });
  }
}

async function load(path: string): Promise<Loaded> {
  const plain = await readFile(new URL(`../../../page${path}`, import.meta.url));
  const tag = `W/"${createHash('sha256').update(plain).digest('hex').slice(0, 16)}"`;
  return { plain, packed: await promisify(gzip)(plain), tag };
}
