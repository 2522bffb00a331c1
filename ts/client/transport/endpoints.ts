// Parses and validates the addresses at which nodes listen for clients.
import { EraftError } from '../../base/errors.js';

/** The URL path of the WebSocket protocol. */
export const SOCKET_PATH = '/v1/ws';

/**
 * Parses 'host:port,host:port', or an array of such strings, and removes duplicates. IPv6 addresses must be in
 * brackets.
 *
 * @throws TypeError for a wrong type, or ERAFT_CONFIG for an invalid address.
 */
export function parseEndpoints(endpoints: string | readonly string[]): string[] {
  const isList = Array.isArray(endpoints) && endpoints.every((endpoint) => typeof endpoint === 'string');
  if (typeof endpoints !== 'string' && !isList)
    throw new TypeError('endpoints must be a string or an array of strings');
  const parts = (typeof endpoints === 'string' ? [endpoints] : endpoints).flatMap((part) => part.split(','));
  const unique = new Set<string>();
  for (const part of parts) unique.add(parseEndpoint(part.trim()));
  if (unique.size === 0)
    throw new EraftError('ERAFT_CONFIG', 'no endpoints: give the address of at least one node, as host:port');
  return [...unique];
}

function parseEndpoint(text: string): string {
  const match = /^(\[[0-9a-fA-F:.]+\]|[^\s:/?#@[\]]+):(\d{1,5})$/.exec(text);
  const port = Number(match?.[2]);
  if (match === null || port < 1 || port > 65_535) {
    throw new EraftError(
      'ERAFT_CONFIG',
      `invalid address '${text}': expected host:port, such as 127.0.0.1:2460 or [::1]:2460`,
    );
  }
  return text;
}

/** Returns true if `text` is a valid host:port. */
export function isEndpoint(text: string | undefined): text is string {
  if (text === undefined) return false;
  try {
    return parseEndpoint(text) === text;
  } catch {
    return false;
  }
}
