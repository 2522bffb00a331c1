// `npm run pack:all [-- DIR]` builds the release packages that this machine can produce. The default output directory
// is build/packages.
//
// A release consists of the main package, which has no native code, and one package per platform that holds only the
// addon. The main package lists those as optional dependencies, and npm installs the matching one. In contrast, plain
// `npm pack` produces one self-contained package for the current platform.
import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { NapiCli } from '@napi-rs/cli';
import { ADDON, BUILD, ROOT } from './lib/paths.mjs';

/** Runs `npm pack` in `dir`, and returns the path of the tarball. */
function pack(dir, out) {
  const args = ['pack', '--ignore-scripts', '--json', '--pack-destination', out];
  const [{ filename }] = JSON.parse(execFileSync('npm', args, { cwd: dir, encoding: 'utf8' }));
  return join(out, filename);
}

/**
 * Returns the manifest to publish: without development fields and the addon, and with the platform packages as optional
 * dependencies.
 */
function publishedManifest({ scripts, devDependencies, overrides, workspaces, napi, ...manifest }, platforms) {
  const optionalDependencies = Object.fromEntries(platforms.map((name) => [name, manifest.version]));
  return { ...manifest, files: manifest.files.filter((path) => !path.endsWith('.node')), optionalDependencies };
}

/**
 * Packs the existing build output into `out`.
 *
 * @returns The paths of the tarballs, with the main package last.
 */
export async function packAll(out) {
  mkdirSync(out, { recursive: true });
  const tempDir = mkdtempSync(join(BUILD, '.pack-'));
  try {
    const npmDir = join(tempDir, 'platforms');
    await new NapiCli().createNpmDirs({ cwd: ROOT, npmDir });
    const platformDirs = readdirSync(npmDir).map((name) => join(npmDir, name));
    const manifests = new Map(
      platformDirs.map((dir) => [dir, JSON.parse(readFileSync(join(dir, 'package.json'), 'utf8'))]),
    );
    const files = [];
    for (const [dir, { main }] of manifests) {
      if (main !== basename(ADDON)) continue; // the package of another platform
      copyFileSync(join(ROOT, ADDON), join(dir, main));
      files.push(pack(dir, out));
    }
    // Let npm select the files: pack once, extract the tarball, replace the manifest and pack again.
    execFileSync('tar', ['-xzf', pack(ROOT, tempDir), '-C', tempDir]);
    const dir = join(tempDir, 'package');
    const manifest = JSON.parse(readFileSync(join(dir, 'package.json'), 'utf8'));
    const names = [...manifests.values()].map(({ name }) => name);
    writeFileSync(join(dir, 'package.json'), `${JSON.stringify(publishedManifest(manifest, names), null, 2)}\n`);
    files.push(pack(dir, out));
    return files;
  } finally {
    rmSync(tempDir, { recursive: true, force: true });
  }
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const files = await packAll(resolve(process.argv[2] ?? join(BUILD, 'packages')));
  process.stdout.write(`${files.join('\n')}\n`);
}
