// `npm run pack:all` writes the npm packages for this machine to build/packages. With `--release [PLATFORM...]`, it
// packs the addons in build/release instead of the one that `npm run build` made. The default is all platforms.
//
// A release consists of the main package, which has no native code, and one package per platform that holds only the
// addon. The main package lists those as optional dependencies, and npm installs the matching one. In contrast, plain
// `npm pack` produces one self-contained package for the current platform.
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { NapiCli } from '@napi-rs/cli';
import { runAsScript } from '../lib/commands.mjs';
import { createTempDir, ROOT } from '../lib/paths.mjs';
import { NOTICES_FILE, thirdPartyNotices } from './notices.mjs';
import { addonPath, HOST, MANIFEST, PACKAGES, PLATFORMS, platformNamed } from './platforms.mjs';

/** Runs `npm pack` in `dir`, and returns the path of the tarball. */
function npmPack(dir, out) {
  const args = ['pack', '--ignore-scripts', '--json', '--pack-destination', out];
  const [{ filename }] = JSON.parse(execFileSync('npm', args, { cwd: dir, encoding: 'utf8' }));
  return join(out, filename);
}

/** npm accepts a provenance statement only if `repository` names the repository whose workflow publishes. */
function repositoryFields({ GITHUB_SERVER_URL, GITHUB_REPOSITORY }) {
  if (!GITHUB_REPOSITORY) return {};
  const url = `${GITHUB_SERVER_URL}/${GITHUB_REPOSITORY}`;
  return { repository: { type: 'git', url: `git+${url}.git` }, homepage: `${url}#readme`, bugs: `${url}/issues` };
}

/** Prepares the directory and the manifest of each platform's package. */
async function stagePlatformPackages(platforms, isRelease) {
  const npmDir = createTempDir();
  await new NapiCli().createNpmDirs({ cwd: ROOT, npmDir });
  return platforms.map((platform) => {
    const dir = join(npmDir, platform.name);
    cpSync(addonPath(platform, isRelease), join(dir, platform.addon));
    cpSync(join(ROOT, 'LICENSE'), join(dir, 'LICENSE'));
    const manifest = JSON.parse(readFileSync(join(dir, 'package.json'), 'utf8'));
    return { dir, manifest: { ...manifest, files: [...manifest.files, NOTICES_FILE] } };
  });
}

/** Prepares the main package, without the addon and the development fields of the manifest. */
function stageMainPackage(platformPackages) {
  const dir = createTempDir();
  const { scripts, devDependencies, napi, ...manifest } = MANIFEST;
  // npm selects the files, so the clone is packed once and extracted again.
  execFileSync('tar', ['-xzf', npmPack(ROOT, dir), '-C', dir]);
  manifest.files = manifest.files.filter((path) => !path.endsWith('.node'));
  manifest.optionalDependencies = Object.fromEntries(
    platformPackages.map((each) => [each.manifest.name, manifest.version]),
  );
  return { dir: join(dir, 'package'), manifest };
}

await runAsScript(import.meta, async (args) => {
  const options = { release: { type: 'boolean' }, out: { type: 'string', default: PACKAGES } };
  const {
    values: { release, out },
    positionals,
  } = parseArgs({ args, options, allowPositionals: args.includes('--release') });
  const releasePlatforms = positionals.length > 0 ? positionals.map(platformNamed) : PLATFORMS;
  const platformPackages = await stagePlatformPackages(release ? releasePlatforms : [HOST], release);
  const notices = await thirdPartyNotices();
  mkdirSync(out, { recursive: true });
  for (const { dir, manifest } of [...platformPackages, stageMainPackage(platformPackages)]) {
    const published = { ...manifest, ...repositoryFields(process.env) };
    writeFileSync(join(dir, 'package.json'), `${JSON.stringify(published, null, 2)}\n`);
    writeFileSync(join(dir, NOTICES_FILE), notices);
    process.stdout.write(`${npmPack(dir, resolve(out))}\n`);
  }
});
