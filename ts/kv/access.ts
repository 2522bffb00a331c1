// Who is speaking, and what that caller may do. Every door of a replica asks here, and decides nothing by itself.
//
// A door calls `identify` once for a connection (HTTP: for a request), and `Caller.refusal` for each request. What a request needs is
// worked out only for callers with restrictions: for all others no key is looked at.
// Not: the process that holds the replica, and other replicas (ts/host/admission.ts). They have all data anyway.
import { type Bytes, copyBytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';

/** `peer`: somebody who wants to join, at the port of the replicas. `shared`: the socket in a shared folder. */
export type Door = 'websocket' | 'http' | 'redis' | 'peer' | 'shared';

export interface Credentials {
  /** '': a token alone. */
  readonly user: string;
  readonly secret: string;
}

/** From `first` on, and less than `end`. Empty: open on that side. */
export interface KeyRange {
  readonly first: Uint8Array;
  readonly end: Uint8Array;
}

export type Need =
  /** A watch is a read. A write may show what it finds at its keys. */
  | { readonly right: 'read' | 'write'; readonly keys: KeyRange }
  /** `observe`: status, metrics, members and shards. `admin`: changes of the cluster, backups, and whatever is not known. */
  | { readonly right: 'observe' | 'admin' };

/** Whom a policy has let in. Everybody who is may open sessions, and learn where shards and leaders are. */
export interface Identity {
  readonly name: string;
  readonly may: 'everything' | ((need: Need) => boolean);
}

/** Returns undefined for whom it does not let in. Must not throw. */
export type AccessPolicy = (door: Door, credentials: Credentials | undefined) => Identity | undefined;

export const OPEN_TO_ALL: AccessPolicy = () => ({ name: 'anybody', may: 'everything' });

export const OBSERVE: Need = { right: 'observe' };
export const ADMIN: Need = { right: 'admin' };

export function needOfKey(right: 'read' | 'write', key: Bytes): Need {
  const first = copyBytes(key);
  return { right, keys: { first, end: Buffer.concat([first], first.length + 1) } };
}

/** Returns who is speaking, or why nobody listens: ERAFT_UNAUTHENTICATED. */
export function identify(policy: AccessPolicy, door: Door, credentials?: Credentials): Caller | EraftError {
  const identity = policy(door, credentials);
  if (identity !== undefined) return new Caller(identity);
  const why = credentials === undefined ? 'callers without credentials' : 'these credentials';
  return new EraftError('ERAFT_UNAUTHENTICATED', `this replica does not accept ${why}`);
}

const DEEDS = {
  read: 'read these keys',
  write: 'write these keys',
  observe: 'see the state of the cluster',
  admin: 'administer the cluster',
} as const;

export class Caller {
  readonly name: string;
  readonly #may: Identity['may'];

  constructor({ name, may }: Identity) {
    this.name = name;
    this.#may = may;
  }

  /** Why the request is not to be served: ERAFT_FORBIDDEN, or the EraftError that `needsOf` throws. undefined: serve it. */
  refusal<R>(needsOf: (request: R) => Iterable<Need>, request: R): EraftError | undefined {
    const may = this.#may;
    if (may === 'everything') return undefined;
    try {
      for (const need of needsOf(request)) {
        if (!may(need)) return new EraftError('ERAFT_FORBIDDEN', `${this.name} may not ${DEEDS[need.right]}`);
      }
      return undefined;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      return error;
    }
  }
}
