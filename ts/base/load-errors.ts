import { errorMessage } from './errors.js';

/**
 * Returns the message of an error from loading a native module, on one line. Loaders often begin with a guess, and put
 * the message of the dynamic linker on a later line, so only Node's list of requiring modules is removed.
 */
export function summarizeLoadError(error: unknown): string {
  const message = errorMessage(error);
  return message.replace(/\nRequire stack:.*/s, '').replaceAll(/\s+/g, ' ');
}
