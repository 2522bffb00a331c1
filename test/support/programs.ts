import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { ROOT } from './sources.js';

/** Where `npm test` puts Prometheus and promtool, if the machine has none. */
export const { PROGRAMS }: { PROGRAMS: string } = await import(
  pathToFileURL(join(ROOT, 'scripts/bootstrap/paths.mjs')).href
);
