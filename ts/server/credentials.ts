import type { Credentials } from '../kv/auth/access-control.js';

/**
 * Parses a `Basic` (RFC 7617) or `Bearer` (RFC 6750) Authorization header. Falls back to the client certificate if the
 * header is missing or malformed. Returns undefined if neither is usable.
 */
export function parseCredentials(authorization: string, certificate?: string): Credentials | undefined {
  // In the result, `user` is empty if a token or certificate identifies the user by itself.
  const [, scheme, token] = /^(basic|bearer) +(\S+)$/i.exec(authorization) ?? [];
  if (token === undefined) return certificate === undefined ? undefined : { user: '', secret: '', certificate };
  if (scheme?.toLowerCase() === 'bearer') return { user: '', secret: token };
  const text = Buffer.from(token, 'base64').toString();
  const [user = ''] = text.split(':', 1);
  return { user, secret: text.slice(user.length + 1) };
}
