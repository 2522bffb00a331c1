// What is asked of the members of a cluster, and who they are: JSON in a frame, since it is rare. docs/protocol.md describes each field.

import type { BuildInfo, FeatureLevel } from '../base/feature-level.js';
import { UINT32_MAX } from '../base/limits.js';
import { FRAME } from './frame.js';
import { VOTERS_MAX } from './group-conf.js';
import { hasFields, isAbsentOr, isCount, isFlag, isListOf, isText } from './json-forms.js';
import { decodeJson, encodeJson } from './json-frames.js';
import { areChosenLimits, chosenOf, type SplitLimits } from './splitting.js';
import { malformed } from './table.js';

/** What a cluster replicates: keys and values, or a state machine of its user. */
export type ClusterKind = 'store' | 'engine';

/** What somebody asks of the members of a group. Each may be asked again: what is so already is done. */
export type Change =
  /** A replica with this data folder and version of eraft is to belong to it; it listens for others at `address`. */
  | ({
      readonly what: 'join';
      readonly uid: string;
      readonly address: string;
      /** The id that its certificate names: it gets this one or none. */
      readonly id?: number;
      /** It was told its id before: if it is not known any more, it does not get another one. */
      readonly again?: boolean;
      /** Of the cluster that it expects. Default 'store'. */
      readonly kind?: ClusterKind;
    } & BuildInfo)
  | { readonly what: 'remove'; readonly id: number }
  /** `by` takes the place of `id`. */
  | { readonly what: 'replace'; readonly id: number; readonly by: number }
  /** So many are to vote. */
  | { readonly what: 'voters'; readonly count: number }
  /** Shards are to split by themselves over these. One that is not named stays. */
  | ({ readonly what: 'limits' } & Partial<SplitLimits>);

export type MembersRequest =
  | Change
  | { readonly what: 'list' }
  /** This one is to lead. */
  | { readonly what: 'lead'; readonly id: number };

/** A replica that belongs to a cluster, as its leader sees it. */
export interface NodeInfo {
  readonly id: number;
  /** Of its data folder, 16 hex digits; null: it has never run. */
  readonly uid: string | null;
  /** `learner`: it gets all data, and neither votes nor counts. `leaving`: it is being removed. */
  readonly role: 'voter' | 'learner' | 'leaving';
  /** Where clients reach it, and where other replicas do: host:port; '' while that is not known. */
  readonly address: string;
  readonly peerAddress: string;
  readonly connected: boolean;
  readonly leader: boolean;
}

export interface MembersReply {
  readonly cluster: string;
  /** Who may connect with its replicas says this: 32 hex digits. */
  readonly founders: string;
  /** Of the record that names these members. */
  readonly index: number;
  readonly nextId: number;
  /** So many are to vote, if there are as many. */
  readonly voters: number;
  readonly level: FeatureLevel;
  /** Those that somebody has chosen. */
  readonly splitLimits?: Partial<SplitLimits> | undefined;
  readonly nodes: readonly NodeInfo[];
}

/** host:port, with a port that can be dialled. */
const ADDRESS = /^(\[[0-9a-fA-F:.]{2,45}\]|[\w.-]{1,240}):(?!0+$)\d{1,5}$/;
const VERSION = /^[\w.+-]{1,64}$/;
const UID = /^[0-9a-f]{16}$/;
const JSON_BYTES_MAX = 1024 * 1024;

const isNode = hasFields({
  id: isCount,
  uid: (uid) => uid === null || (typeof uid === 'string' && UID.test(uid)),
  role: isText(),
  address: isText(),
  peerAddress: isText(),
  connected: isFlag,
  leader: isFlag,
});
const isReply = hasFields({
  cluster: isText(),
  founders: isText(),
  index: isCount,
  nextId: isCount,
  voters: isCount,
  level: hasFields({ number: isCount, since: isText() }),
  splitLimits: isAbsentOr(areChosenLimits),
  nodes: isListOf(isNode),
});

/** @param token - of who joins at the port of the replicas, where no header can carry it */
export function encodeMembersRequest(request: MembersRequest, token?: string): Uint8Array {
  return encodeJson({ ...request, token }, FRAME.members, 1, 0);
}

/** It is no part of the decoded request, which is logged. @throws ERAFT_BAD_REQUEST */
export function tokenOfMembersRequest(body: Uint8Array): string | undefined {
  const { token } = decodeJson(body, JSON_BYTES_MAX) as { readonly token?: unknown };
  return typeof token === 'string' ? token : undefined;
}

export function encodeMembersReply(reply: MembersReply, group: number, request: number): Uint8Array {
  return encodeJson(reply, FRAME.membersReply, group, request);
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeMembersRequest(body: Uint8Array): MembersRequest {
  const asked = decodeJson(body, JSON_BYTES_MAX) as Readonly<Record<string, unknown>>;
  const whole = (name: string, most: number): number => {
    const value = asked[name];
    if (typeof value === 'number' && Number.isSafeInteger(value) && value >= 1 && value <= most) return value;
    throw malformed(`${name} is no whole number from 1 to ${most}`);
  };
  switch (asked.what) {
    case 'list':
      return { what: 'list' };
    case 'join':
      return {
        what: 'join',
        ...(asked.id === undefined ? {} : { id: whole('id', UINT32_MAX) }),
        again: asked.again === true,
        ...(asked.kind === 'engine' ? { kind: 'engine' } : {}),
        uid: text(asked.uid, UID),
        address: text(asked.address, ADDRESS),
        version: text(asked.version, VERSION),
        levelMin: whole('levelMin', UINT32_MAX),
        levelMax: whole('levelMax', UINT32_MAX),
      };
    case 'lead':
      return { what: 'lead', id: whole('id', UINT32_MAX) };
    case 'remove':
      return { what: 'remove', id: whole('id', UINT32_MAX) };
    case 'replace':
      return { what: 'replace', id: whole('id', UINT32_MAX), by: whole('by', UINT32_MAX) };
    case 'voters':
      return { what: 'voters', count: whole('count', VOTERS_MAX) };
    case 'limits':
      if (areChosenLimits(asked)) return { what: 'limits', ...chosenOf(asked) };
      throw malformed('limits that are neither whole numbers nor null');
    default:
      throw malformed('nothing that could be asked of members');
  }
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeMembersReply(body: Uint8Array): MembersReply {
  const reply = decodeJson(body, JSON_BYTES_MAX) as MembersReply;
  if (isReply(reply)) return reply;
  throw malformed('members that are none');
}

function text(value: unknown, form: RegExp): string {
  if (typeof value === 'string' && form.test(value)) return value;
  throw malformed('a text in another form');
}
