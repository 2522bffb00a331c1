// Makes build/page of page/: one script, one style sheet, and the files that need no work.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { BUILD, ROOT } from './paths.mjs';

/** In the bundle, so their licences go with it. */
const LIBRARIES = ['preact', 'uplot'];

export async function bundlePage() {
  const { build } = await import('esbuild'); // not there before `npm ci`
  const licences = LIBRARIES.map((name) => `${name}\n\n${readFileSync(join(ROOT, 'node_modules', name, 'LICENSE'))}`);
  await build({
    absWorkingDir: join(ROOT, 'page'),
    entryPoints: ['page.tsx', 'page.css', 'index.html', 'icon.svg'],
    loader: { '.html': 'copy', '.svg': 'copy' },
    outdir: join(BUILD, 'page'),
    bundle: true,
    minify: true,
    format: 'esm',
    target: 'es2022',
    footer: { js: `/*\n${licences.join('\n\n')}*/` },
    logLevel: 'silent',
  });
}
