// Codec for control messages, which nodes exchange about groups outside the Raft protocol. They are infrequent, so they
// are encoded as JSON. Any message may be lost, and its sender repeats it if necessary.

import { UINT32_MAX } from '../base/limits.js';
import { type Check, isAbsentOr, isCount, isFlag, isListOf, isText } from './json-forms.js';
import { PEER_FRAME, PEER_PREFIX_BYTES, sealPeerFrame } from './peer-frames.js';
import { isOrigin, type ShardOrigin } from './splitting.js';
import { malformed } from './table.js';

/** A shard's key range, members and leader, as one node knows them. */
export interface ShardFacts {
  readonly group: number;
  /** The key range [start, end), as latin1 strings with one code unit per byte. An empty bound means unbounded. */
  readonly start: string;
  readonly end: string;
  /** True if the shard holds system keys instead of client keys. */
  readonly system: boolean;
  /** The ids of the nodes that have a voter. */
  readonly nodes: readonly number[];
  readonly learners: readonly number[];
  /** The log index of the configuration entry that defines these members. */
  readonly conf: number;
  /** The last known leader's node id, or zero if none is known. It led in `term`. */
  readonly leader: number;
  readonly term: number;
  /** True if that leader has stepped down, so that the shard has no leader in `term`. */
  readonly over: boolean;
  /** The approximate size on disk, measured at applied index `index`. */
  readonly bytes: number;
  readonly index: number;
  /** The split that created the shard. Absent for the meta group. */
  readonly origin?: ShardOrigin | undefined;
}

export type GroupWord =
  /** To a leader: the sender received a Raft message for a replica that it does not have. */
  | { readonly what: 'absent'; readonly group: number }
  /** To a leader: the sender has created the replica, which is still empty. */
  | { readonly what: 'here'; readonly group: number }
  /**
   * Asks the receiver to create a replica. `conf` is the base64-encoded configuration at log index `index`, and `start`
   * is the shard's start key.
   */
  | {
      readonly what: 'summons';
      readonly group: number;
      readonly replica: number;
      readonly votes: boolean;
      readonly index: number;
      readonly conf: string;
      readonly start: string;
    }
  /** This replica was removed from the group, as were all earlier replicas of the group on the same node. */
  | { readonly what: 'gone'; readonly group: number; readonly replica: number }
  /** Asks whether this replica is still a member of the group. */
  | { readonly what: 'whether'; readonly group: number; readonly replica: number }
  /** This replica has lost its durable state and has stopped. The group must continue without it. */
  | { readonly what: 'lost'; readonly group: number; readonly replica: number }
  /** An idle leader, whose log is committed up to `index`, asks a follower to quiesce. The follower confirms it. */
  | { readonly what: 'rest' | 'rests'; readonly group: number; readonly term: number; readonly index: number }
  /** To a leader: a follower has unquiesced because of an election, and needs heartbeats again. */
  | { readonly what: 'woken'; readonly group: number }
  | ({ readonly what: 'shard' } & ShardFacts)
  /**
   * Anti-entropy: hash sums over the sender's shard map (ts/cluster/digest.ts). `group` is the meta group. A single sum
   * covers the whole map. If it differs, the receiver replies with one sum per bucket, and is then sent the descriptors
   * of the buckets that differ.
   */
  | { readonly what: 'known'; readonly group: number; readonly sums: readonly number[] }
  /**
   * The number of nodes that the sender cannot reach, among the members of the configuration at log index `conf`
   * (ts/host/peers/reach.ts). `group` is the meta group.
   */
  | { readonly what: 'misses'; readonly group: number; readonly conf: number; readonly count: number }
  /** The sender receives nothing from the receiver, which must reconnect. */
  | { readonly what: 'unheard'; readonly group: number }
  /**
   * To a leader: move the keys from `key` upwards to the new group `id`. If `end` is set, split only if the shard still
   * ends there.
   */
  | {
      readonly what: 'split';
      readonly group: number;
      readonly id: number;
      readonly key: string;
      readonly end?: string | undefined;
      readonly origin?: ShardOrigin;
    }
  /**
   * To a leader: place the shard on exactly these nodes, provided that its configuration is still the one at log index
   * `conf`.
   */
  | { readonly what: 'place'; readonly group: number; readonly nodes: readonly number[]; readonly conf: number }
  /** To a leader: transfer leadership to this node. */
  | { readonly what: 'lead'; readonly group: number; readonly node: number };

const WORDS_MAX = 4_096;
const FRAME_BYTES = 1024 * 1024;
const CONF_LENGTH_MAX = 96 * 1024;
const KEY_LENGTH_MAX = 4_096;
const NODES_MAX = 128;
const SUMS_MAX = 256;

/** Encodes messages into as many frames as needed. An empty list produces one empty frame. */
export function encodeGroupWords(words: readonly GroupWord[]): readonly Uint8Array[] {
  const frames: Uint8Array[] = [];
  let texts: string[] = [];
  let length = 0;
  for (const word of words) {
    const text = JSON.stringify(word);
    if (texts.length === WORDS_MAX || (length > 0 && length + text.length > FRAME_BYTES)) {
      frames.push(frameOf(texts));
      texts = [];
      length = 0;
    }
    texts.push(text);
    length += text.length;
  }
  return [...frames, frameOf(texts)];
}

function frameOf(texts: readonly string[]): Uint8Array {
  const json = Buffer.from(`[${texts.join()}]`);
  const frame = new Uint8Array(PEER_PREFIX_BYTES + json.length);
  frame.set(json, PEER_PREFIX_BYTES);
  return sealPeerFrame(frame, PEER_FRAME.groupWords, 0);
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeGroupWords(head: Uint8Array): readonly GroupWord[] {
  let words: unknown;
  try {
    words = JSON.parse(Buffer.from(head.buffer, head.byteOffset, head.length).toString());
  } catch {
    throw malformed('the control messages are not valid JSON');
  }
  if (!Array.isArray(words) || words.length > WORDS_MAX || !words.every(isWord)) throw malformed('invalid control messages');
  return words;
}

const isSmall: Check = (value) => isId(value) && (value as number) <= UINT32_MAX;
const isId: Check = (value) => isCount(value) && value !== 0;
const isKey: Check = (value) => isText(KEY_LENGTH_MAX)(value) && !/[^\0-\xff]/.test(value as string);
const areNodes = isListOf(isSmall, NODES_MAX);
const areSums = isListOf(isCount, SUMS_MAX);

const FORMS: Readonly<Record<GroupWord['what'], Readonly<Record<string, Check>>>> = {
  absent: {},
  here: {},
  summons: { replica: isId, votes: isFlag, index: isCount, conf: isText(CONF_LENGTH_MAX), start: isKey },
  gone: { replica: isId },
  whether: { replica: isId },
  lost: { replica: isId },
  rest: { term: isCount, index: isCount },
  rests: { term: isCount, index: isCount },
  woken: {},
  unheard: {},
  shard: {
    ...{ term: isCount, index: isCount, start: isKey, end: isKey, system: isFlag },
    ...{ nodes: areNodes, learners: areNodes, leader: isCount, over: isFlag, bytes: isCount, conf: isCount },
    origin: isAbsentOr(isOrigin),
  },
  known: { sums: areSums },
  misses: { conf: isCount, count: isCount },
  split: { id: isSmall, key: isKey, end: isAbsentOr(isKey), origin: isAbsentOr(isOrigin) },
  place: { nodes: areNodes, conf: isCount },
  lead: { node: isSmall },
};

function isWord(word: unknown): word is GroupWord {
  if (typeof word !== 'object' || word === null) return false;
  const fields = word as Readonly<Record<string, unknown>>;
  const { what, group } = fields;
  if (typeof what !== 'string' || !Object.hasOwn(FORMS, what) || !isSmall(group)) return false;
  return Object.entries(FORMS[what as GroupWord['what']]).every(([name, check]) => check(fields[name]));
}
