// Encodes the payload of the log entry that splits a shard. The shard's Raft group, the parent, keeps the keys below
// `key`, and a new child group receives the others.
//
// ```text
// 0         1      4             8            12            16
// | version | zero | child group | key length | conf length | key … | conf … |
// ```

export interface Split {
  /** The id of the child group. Never zero. */
  readonly group: number;
  /**
   * The child's start key. It is empty in a cluster's first split: the child takes all client keys, and the parent
   * stores only cluster metadata from then on.
   */
  readonly key: Uint8Array;
  /** The child's initial configuration, as an encoded ConfState. */
  readonly conf: Uint8Array;
}

const VERSION = 1;
const HEADER_BYTES = 16;

export function encodeSplit({ group, key, conf }: Split): Uint8Array {
  const bytes = new Uint8Array(HEADER_BYTES + key.length + conf.length);
  const view = new DataView(bytes.buffer);
  bytes[0] = VERSION;
  view.setUint32(4, group, true);
  view.setUint32(8, key.length, true);
  view.setUint32(12, conf.length, true);
  bytes.set(key, HEADER_BYTES);
  bytes.set(conf, HEADER_BYTES + key.length);
  return bytes;
}
