// Serves the static files of the web console. They contain no user data and are needed to sign in, so they require no
// authentication.
import { createHash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { packageFile } from '../../base/package-files.js';
import type { BackendRequest } from '../backends/backend.js';
import { HttpProblem, type HttpResponse } from './problem.js';

const CONTENT_TYPES: ReadonlyMap<string, string> = new Map([
  ['/', 'text/html; charset=utf-8'],
  ['/console.js', 'text/javascript; charset=utf-8'],
  ['/console.css', 'text/css; charset=utf-8'],
  ['/icon.svg', 'image/svg+xml'],
]);

/**
 * The policy is strict, because the console displays untrusted keys and values while it holds an administrator's access
 * token.
 */
const CONTENT_SECURITY_POLICY = [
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
  'Content-Security-Policy': CONTENT_SECURITY_POLICY.join('; '),
  'X-Content-Type-Options': 'nosniff',
  'Referrer-Policy': 'same-origin',
  'Cache-Control': 'no-cache',
  Vary: 'Accept-Encoding',
};

interface LoadedFile {
  readonly plain: Uint8Array;
  readonly gzipped: Uint8Array;
  readonly etag: string;
}

export class ConsoleFiles {
  readonly #cache = new Map<string, Promise<LoadedFile>>();

  has(path: string): boolean {
    return CONTENT_TYPES.has(path);
  }

  /** Returns the requested file. `has(request.path)` must be true. */
  async respond(request: BackendRequest): Promise<HttpResponse> {
    const { path } = request;
    const loading = this.#cache.get(path) ?? this.#load(path);
    this.#cache.set(path, loading);
    const { plain, gzipped, etag } = await loading;
    const headers = { ...HEADERS, 'Content-Type': CONTENT_TYPES.get(path) ?? '', ETag: etag };
    if (request.header('if-none-match') === etag) return { status: 304, headers, body: '' };
    if (!/\bgzip(,|$)/.test(request.header('accept-encoding'))) return { status: 200, headers, body: plain };
    return { status: 200, headers: { ...headers, 'Content-Encoding': 'gzip' }, body: gzipped };
  }

  #load(path: string): Promise<LoadedFile> {
    return readAndCompress(path === '/' ? '/index.html' : path).catch((error: NodeJS.ErrnoException) => {
      this.#cache.delete(path);
      const reason =
        error.syscall === undefined || error.code === 'ENOENT'
          ? '; a bundler may have left out node_modules/eraft/build/dist/console'
          : ` (${error.code})`;
      const message = `cannot read the files of the web console${reason}`;
      throw new HttpProblem(404, 'PATH_NOT_FOUND', /* outcome */ null, message);
    });
  }
}

async function readAndCompress(path: string): Promise<LoadedFile> {
  const plain = await readFile(packageFile(`console${path}`));
  const etag = `W/"${createHash('sha256').update(plain).digest('hex').slice(0, 16)}"`;
  return { plain, gzipped: await promisify(gzip)(plain, { level: 9 }), etag };
}
