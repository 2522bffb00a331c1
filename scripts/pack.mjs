// `npm run pack:all [-- FOLDER]`: the packages of a release, as far as this machine can build them (default folder: build/packages).
//
// eraft itself, without native code, and for each platform a package that holds nothing but the addon. eraft names all of
// those as optional dependencies, and npm installs the one that fits. `npm pack` makes something else: one package for this
// platform alone, complete in itself.
import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { NapiCli } from '@napi-rs/cli';
import { ADDON, BUILD, ROOT } from './lib/paths.mjs';

/** Packs the package in `folder` as it is. Returns the path of the file. */
function pack(folder, out) {
  const args = ['pack', '--ignore-scripts', '--json', '--pack-destination', out];
  const [{ filename }] = JSON.parse(execFileSync('npm', args, { cwd: folder, encoding: 'utf8' }));
  return join(out, filename);
}

/** What a user of the package needs of its manifest. */
function published({ scripts, devDependencies, overrides, napi, ...manifest }, platforms) {
  const optionalDependencies = Object.fromEntries(platforms.map((name) => [name, manifest.version]));
  return { ...manifest, files: manifest.files.filter((path) => !path.endsWith('.node')), optionalDependencies };
}

/**
 * Packs what is built into `out`.
 *
 * @returns the files, that of eraft itself last
 */
export async function packAll(out) {
  mkdirSync(out, { recursive: true });
  const work = mkdtempSync(join(BUILD, '.pack-'));
  try {
    const npmDir = join(work, 'platforms');
    await new NapiCli().createNpmDirs({ cwd: ROOT, npmDir });
    const folders = readdirSync(npmDir).map((name) => join(npmDir, name));
    const manifests = new Map(
      folders.map((folder) => [folder, JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))]),
    );
    const files = [];
    for (const [folder, { main }] of manifests) {
      if (main !== basename(ADDON)) continue; // of another machine
      copyFileSync(join(ROOT, ADDON), join(folder, main));
      files.push(pack(folder, out));
    }
    // The list of files is npm's: packed once, taken apart, and packed again with another manifest.
    execFileSync('tar', ['-xzf', pack(ROOT, work), '-C', work]);
    const folder = join(work, 'package');
    const manifest = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'));
    const names = [...manifests.values()].map(({ name }) => name);
    writeFileSync(join(folder, 'package.json'), `${JSON.stringify(published(manifest, names), null, 2)}\n`);
    files.push(pack(folder, out));
    return files;
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const files = await packAll(resolve(process.argv[2] ?? join(BUILD, 'packages')));
  process.stdout.write(`${files.join('\n')}\n`);
}
