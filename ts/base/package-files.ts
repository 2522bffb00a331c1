// Finds the files that eraft needs by path, such as the entry points of its threads. The published package keeps this
// module as a separate file (scripts/lib/dist.mjs), so that it knows its own place.
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/**
 * Returns the absolute path of a built file. If the application's bundle contains this module, the file comes from the
 * installed package, like the addon.
 *
 * @param path - Relative to ts/.
 */
export function packageFile(path: string): string {
  // In a CommonJS bundle, `import.meta` is empty.
  const ownPath = import.meta.url === undefined ? __filename : fileURLToPath(import.meta.url);
  if (ownPath.endsWith('/base/package-files.js')) return join(dirname(dirname(ownPath)), path);
  const { createRequire } = process.getBuiltinModule('node:module');
  return join(dirname(createRequire(ownPath).resolve('eraft/package.json')), 'build/dist', path);
}
