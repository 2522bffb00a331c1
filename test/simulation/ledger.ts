// An independent model of a group's transaction locks, computed from its log. See docs/log-format.md.

import { fromLatin1 } from '../../ts/base/bytes.js';
import { COMMAND, COMMAND_FLAG, type DecodedCommand } from '../../ts/proto/command-batch.js';
import { decodeTxnPayloadHeader, decodeLockRequests } from '../../ts/proto/loans.js';
import { covers, hex, type Scope } from './scope.js';

const NAME_BYTES = 16;
const PARCEL_HEAD_BYTES = 28;
const ITEM_HEAD_BYTES = 24;
const NEVER_HELD_UP: readonly number[] = [COMMAND.expire, COMMAND.retainChanges, COMMAND.resolve];

/** The group's state at a batch's position in the log. */
export interface Place {
  readonly group: number;
  readonly scope: Scope;
  readonly term: number;
}

export function isWide({ flags }: DecodedCommand): boolean {
  return (flags & COMMAND_FLAG.crossShard) !== 0;
}

/**
 * Tracks the keys that a group has locked as a participant or imported as a coordinator. Lock ids and keys are hex
 * strings. Assumes that no read set or write set is divided into several parts.
 */
export class Ledger {
  readonly #group: number;
  readonly #lent: Map<string, readonly string[]>;
  readonly #borrowed = new Map<string, { readonly keys: readonly string[]; readonly term: number }>();

  /** @param parent - The parent's model at the split. The child inherits its locks. */
  constructor(group: number, parent?: Ledger) {
    this.#group = group;
    this.#lent = new Map(parent === undefined ? [] : parent.#lent);
  }

  /** Returns whether all keys of the command are in the group's range and unlocked, or are imported. */
  has(command: DecodedCommand, isOfWide: boolean, { scope, term }: Place): boolean {
    if (command.key.length === 0) return true;
    const [{ kind }, key] = [command, hex(command.key)];
    if (!covers(scope, key))
      return isOfWide && [...this.#borrowed.values()].some((loan) => loan.term === term && loan.keys.includes(key));
    if (kind === COMMAND.deleteRange) {
      const end = hex(command.value);
      return (scope.end === '' || end <= scope.end) && !this.#lentKeys.some((lent) => lent >= key && lent < end);
    }
    return NEVER_HELD_UP.includes(kind) || !this.#lentKeys.includes(key);
  }

  /** Applies one command of an accepted batch. Returns false if the command has no effect. */
  take({ kind, key, value, number }: DecodedCommand, revision: number, { scope, term }: Place): boolean {
    const name = (): string => hex(value.subarray(0, NAME_BYTES));
    if (kind === COMMAND.prepare) {
      const keys = decodeLockRequests(value)
        .map((wish) => hex(fromLatin1(wish)))
        .filter((wish) => covers(scope, wish));
      if (keys.some((wish) => this.#lentKeys.includes(wish))) return false;
      this.#lent.set(nameOf(this.#group, number, revision), keys);
    } else if (kind === COMMAND.import)
      this.#borrowed.set(name(), { keys: number === term ? keysIn(value) : [], term });
    else if (kind === COMMAND.decide) this.#borrowed.delete(name());
    else if (kind === COMMAND.resolve && number < revision && decodeTxnPayloadHeader(value).count === 0)
      this.#lent.delete(name());
    return kind !== COMMAND.expire || !this.#lentKeys.includes(hex(key));
  }

  get #lentKeys(): readonly string[] {
    return [...this.#lent.values()].flat();
  }
}

function nameOf(owner: number, home: number, revision: number): string {
  const name = Buffer.alloc(NAME_BYTES);
  name.writeUInt32LE(owner, 0);
  name.writeUInt32LE(home, 4);
  name.writeBigUInt64LE(BigInt(revision), 8);
  return hex(name);
}

function keysIn(parcel: Uint8Array): string[] {
  const view = new DataView(parcel.buffer, parcel.byteOffset, parcel.length);
  const keys: string[] = [];
  for (let at = PARCEL_HEAD_BYTES; at < parcel.length; ) {
    const end = at + ITEM_HEAD_BYTES + view.getUint16(at + 2, true);
    keys.push(hex(parcel.subarray(at + ITEM_HEAD_BYTES, end)));
    at = end + view.getUint32(at + 4, true);
  }
  return keys;
}
