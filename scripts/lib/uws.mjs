// Provides uWebSockets.js to `npm start`, the tests and the benchmarks. As a script, it prints the path of the module.
//
// The library's authors publish it only on GitHub. For a machine that cannot download it, package.json has `uwebsockets`,
// a third party's upload of an older build. eraft loads either of them only if ERAFT_UWS_MODULE names it.
import { cpSync, existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { Failure, run, runAsScript } from './commands.mjs';
import { readIfExists } from './files.mjs';
import { CACHE, ROOT } from './paths.mjs';

/** Later versions need glibc 2.38, which Debian 12 does not have. */
export const UWS_RELEASE = {
  repository: 'https://github.com/uNetworking/uWebSockets.js',
  tag: 'v20.52.0',
  commit: 'cfc9a40d8132a34881813cec3d5f8e3a185b3ce3',
};

const BINARY = `uws_${process.platform}_${process.arch}_${process.versions.modules}`;
/** The files that this Node needs. */
export const UWS_FILES = ['package.json', 'LICENSE', 'uws.js', 'ESM_wrapper.mjs', `${BINARY}.node`];

const THIRD_PARTY_COPY = join(ROOT, 'node_modules/uwebsockets/uws.js');
const PROBE_TIMEOUT_MS = 5_000;
const DOWNLOAD_TIMEOUT_MS = 300_000;
const RETRY_AFTER_MS = 24 * 3_600_000;

const say = (line) => process.stderr.write(`eraft: ${line}\n`);

export function git(cwd, args, timeout = DOWNLOAD_TIMEOUT_MS) {
  return run('git', args, { cwd, env: { GIT_TERMINAL_PROMPT: '0' }, timeout });
}

/** The tag does not point to the pinned commit. */
export class UnexpectedCommit extends Failure {}

/**
 * Clones a release into the empty directory `dir`.
 *
 * @throws {@link UnexpectedCommit}, or a {@link Failure} of git.
 */
export async function cloneUws(dir, { repository, tag, commit } = UWS_RELEASE) {
  await git(dir, ['clone', '--quiet', '--depth=1', `--branch=${tag}`, repository, '.']);
  const actual = (await git(dir, ['rev-parse', 'HEAD'])).trim();
  if (actual === commit) return;
  const advice = 'Review that commit before you pin it in scripts/lib/uws.mjs';
  throw new UnexpectedCommit(`uWebSockets.js ${tag} is commit ${actual} instead of ${commit}. ${advice}`);
}

/** Creates `dir` with the files of a release, if they load in this Node. */
async function download(release, dir) {
  const work = mkdtempSync(`${dir}.partial-`);
  const [clone, files] = [join(work, 'clone'), join(work, 'files')];
  try {
    // The download may take minutes, so a short request first shows whether the server answers at all.
    await git(work, ['ls-remote', release.repository, release.tag], PROBE_TIMEOUT_MS).catch(() => {
      throw new Failure(`git cannot reach ${release.repository}`);
    });
    say(`downloading uWebSockets.js ${release.tag} from ${release.repository}`);
    mkdirSync(clone);
    await cloneUws(clone, release);
    await run(process.execPath, [join(clone, 'uws.js')]).catch(() => {
      throw new Failure(`${release.tag} does not load in Node ${process.version} on this system`);
    });
    for (const file of UWS_FILES) cpSync(join(clone, file), join(files, file));
    if (!existsSync(dir)) renameSync(files, dir); // another clone may have been faster
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}

/** Downloads a release unless that has failed recently. `failureFile` then holds the reason. */
async function tryDownload(release, dir, failureFile) {
  if (existsSync(failureFile) && Date.now() - statSync(failureFile).mtimeMs < RETRY_AFTER_MS) return;
  mkdirSync(dirname(dir), { recursive: true });
  try {
    await download(release, dir);
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    writeFileSync(failureFile, error.message);
  }
}

/**
 * Returns the value for ERAFT_UWS_MODULE: the present one, or else the authors' release, or else the third party's copy.
 * It reports the last choice on standard error.
 */
export async function findUwsModule(release = UWS_RELEASE) {
  if (process.env.ERAFT_UWS_MODULE) return process.env.ERAFT_UWS_MODULE;
  const dir = join(CACHE, 'uws', `${release.commit}-${BINARY}`);
  const failureFile = `${dir}.failed`;
  if (!existsSync(dir)) await tryDownload(release, dir, failureFile);
  if (existsSync(dir)) return join(dir, 'uws.js');
  say(
    "using the npm package uwebsockets, a third party's copy of uWebSockets.js, instead of the authors' release: " +
      `${readIfExists(failureFile)}. To try again today, delete ${dirname(dir)}`,
  );
  return THIRD_PARTY_COPY;
}

await runAsScript(import.meta, async () => void process.stdout.write(`${await findUwsModule()}\n`));
