// Explains why the native addon failed to load.
import { summarizeLoadError } from '../base/load-errors.js';

/** The platforms for which the addon can be built (`napi.targets` in package.json). */
const PLATFORMS = ['linux-x64', 'linux-arm64', 'darwin-x64', 'darwin-arm64'];
const BUILD_FROM_SOURCE = 'build eraft from source on this system (npm run build)';

/**
 * Returns the message for an error from loading the addon.
 *
 * @param platform - The operating system and the architecture, as in `linux-x64`.
 */
export function describeLoadFailure(error: unknown, platform: string): string {
  const [reason, advice] = diagnose(error, platform);
  return `eraft: the native addon cannot be loaded on ${platform}\n  why:  ${reason}\n  do:   ${advice}\n  code: ERAFT_CONFIG; nothing was changed`;
}

function diagnose(error: unknown, platform: string): [reason: string, advice: string] {
  const attempts = attemptsOf(error);
  if (attempts.some((message) => message.includes("'eraft/native'")))
    return [
      'eraft was bundled, and a bundle cannot contain native code',
      'leave eraft out of the bundle, and install it where the bundle runs: see "Bundlers and test runners" in docs/how-to/develop/embed.md',
    ];
  if (!PLATFORMS.includes(platform))
    return ['eraft does not support this platform', `use one of ${PLATFORMS.join(', ')}; eraft/client runs anywhere`];
  const failure = attempts.find((message) => !/^Cannot find (module|package)/.test(message));
  if (failure === undefined && attempts.some((message) => message.includes(`${platform}-musl`)))
    return [
      `this system uses the musl C library, as Alpine Linux does, and the package eraft-${platform}-musl is not installed`,
      'install that package (docs/reference/platforms.md explains how to build it), or use an image with glibc, such as node:22-slim',
    ];
  if (failure === undefined) {
    const name = `eraft-${platform}${platform.startsWith('linux') ? '-gnu' : ''}`;
    return [
      `the package ${name}, which contains the addon, is not installed`,
      "it is not on npm. In a clone of eraft on this platform, run 'npm run pack:all', and install both files from " +
        "build/packages together (see docs/tutorials/install.md). To run eraft in the clone itself, run 'npm run build'",
    ];
  }
  if (/\b(GLIBC|GLIBCXX|CXXABI)_\d/.test(failure))
    return [failure, `use a system or image with newer C and C++ libraries, or ${BUILD_FROM_SOURCE}`];
  return [failure, `fix that problem. If the file is damaged or for another platform, install eraft again`];
}

/**
 * Returns why each attempt to load the addon failed. The generated loader tries several files and packages, and chains
 * their errors as the causes of an error whose own message is only a guess.
 */
function attemptsOf(error: unknown): string[] {
  const messages: string[] = [];
  for (let next = error; next !== undefined && next !== null; next = (next as Error).cause)
    messages.push(summarizeLoadError(next));
  return messages.length > 1 ? messages.slice(1).reverse() : messages;
}
