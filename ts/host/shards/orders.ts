import { toLatin1 } from '../../base/bytes.js';
import type { GroupWord } from '../../proto/group-words.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { StateMachine } from '../../storage/index.js';
import type { Hosted } from '../hosted.js';
import type { Changes, Placing } from '../members/changes.js';
import { replicaAt } from './shard-members.js';

/** Requests a membership change that supersedes any earlier request with the same `key`. */
function wish(changes: Changes, change: Placing, latest: Map<string, object>, name: string): void {
  const own = {};
  latest.set(name, own);
  const isLatest = (): boolean => latest.get(name) === own;
  changes.ask(change, isLatest, () => isLatest() && latest.delete(name));
}

/** Executes placement commands on a shard's leader. The sender repeats each command until it has taken effect. */
export class Orders<W> {
  readonly #first: number;
  readonly #find: (group: number) => Hosted<W> | undefined;
  /** The token of the latest request for each key. */
  readonly #wishes = new Map<string, object>();
  readonly #isTaken: (group: number) => boolean;
  readonly #machine: StateMachine;

  /** @param metaGroupId - Commands never change the members of this group. */
  constructor(
    first: number,
    find: (group: number) => Hosted<W> | undefined,
    isTaken: (group: number) => boolean,
    machine: StateMachine,
  ) {
    this.#machine = machine;
    this.#isTaken = isTaken;
    this.#first = first;
    this.#find = find;
  }

  /** Returns false if the command shows that the sender's shard map is stale. */
  take(word: GroupWord): boolean {
    const hosted = this.#find(word.group);
    if (hosted?.group.node.role !== 'leader') return false;
    const { group } = hosted;
    let isInDate = true;
    if (word.what === 'split') isInDate = !this.#isTaken(word.id) && this.#endsAt(word);
    if (word.what === 'split' && isInDate) group.split(Buffer.from(word.key, 'latin1'), word.id, word.origin);
    else if (word.what === 'lead') group.handOverTo(replicaAt(group.conf, word.node));
    else if (word.what === 'place') isInDate = this.#place(hosted, word);
    else if (word.what === 'lost') this.#drop(hosted, word.replica);
    group.wake();
    return isInDate;
  }

  /**
   * Rejects a command that was planned for a different configuration, so that a delayed one cannot undo a later change.
   */
  #place({ group, changes }: Hosted<W>, { nodes, conf }: GroupWord & { what: 'place' }): boolean {
    if (group.id === this.#first || group.confIndex !== conf) return false;
    wish(changes, { what: 'place', nodes }, this.#wishes, `${group.id}`);
    return true;
  }

  /** Checks the shard's end key, because a midpoint that was computed before another split is no longer valid. */
  #endsAt({ group, end }: GroupWord & { what: 'split' }): boolean {
    return end === undefined || end === toLatin1(this.#machine.keyRange(group)?.end ?? new Uint8Array(0));
  }

  #drop({ group, changes }: Hosted<W>, replica: ReplicaId): void {
    if (group.id === this.#first || !group.conf.members.has(replica)) return;
    wish(changes, { what: 'drop', replica }, this.#wishes, `${group.id}/${replica}`);
  }
}
