import type { Logger } from '../../base/logger.js';
import { confStateOf } from '../../proto/group-conf.js';
import type { Uid } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { PeerBook } from '../peers/book.js';
import type { Membership } from './membership.js';
import type { Repair } from './repair.js';

/** What a replica knows of its cluster. */
interface Known {
  readonly membership: Membership;
  readonly book: PeerBook;
  readonly repair: Repair;
}

/** What the operator of a replica should know of its place in the cluster: said in the log once, and in its status as long as it holds. */
export class Remarks {
  readonly #id: ReplicaId;
  readonly #logger: Logger;
  #expelled = '';
  #unheard = '';

  constructor(id: ReplicaId, logger: Logger) {
    this.#id = id;
    this.#logger = logger;
  }

  /** The one that matters most; '' = there is nothing to know. @param runsTwice - where the same folder runs, too */
  of(known: Known, runsTwice: string, isLetGo: boolean): string {
    const own = this.#expelled || this.#unheard || runsTwice;
    return own || this.#ofRepair(known) || (isLetGo ? this.letGo : '') || lonely(known);
  }

  #ofRepair({ membership, repair: { problem } }: Known): string {
    const { voters, learners } = confStateOf(membership.conf);
    if (problem === '' || learners.length === 0 || !voters.every((id) => id === this.#id)) return problem;
    const advice = `go on with the folder of replica ${learners.join(', ')}, which holds a copy (eraft recover)`;
    return `${problem}. But no other replica votes, so nobody can lead and give anything back: ${advice}`;
  }

  /** Who is removed while it is away hears that from the others alone. */
  get letGo(): string {
    return (
      `the other replicas say that replica ${this.#id} is no member of their cluster. If it was removed ` +
      '(eraft node list shows who belongs to it), stop it and delete its data folder'
    );
  }

  removed(): void {
    this.#expelled =
      `replica ${this.#id} was removed from its cluster, and takes no part any more: stop it and delete its data folder. ` +
      'To bring this machine back, start it with an empty folder and --join';
    this.#logger.warn(this.#expelled, { event: 'removed' });
  }

  disowned(why: string, uid: Uid): void {
    this.#expelled =
      `replica ${this.#id} takes no part: ${why}. Its data folder was emptied or exchanged; ` +
      'put its own back, or have it join anew (--join)';
    this.#logger.error(this.#expelled, { event: 'identity-mismatch', code: 'ERAFT_REPLICA_UNKNOWN', uid });
  }

  /** @param problem - why nobody can call; '' = they can */
  onListening(problem: string): void {
    this.#unheard = problem === '' ? '' : `${problem}. It is tried again every second; other replicas cannot call`;
    if (problem === '') this.#logger.info('peers can call now', { replica: this.#id });
    else this.#logger.warn(problem, { replica: this.#id });
  }
}

/** Most of those who vote have come back with empty disks. */
function lonely({ membership, book }: Known): string {
  const { voters } = confStateOf(membership.conf);
  const emptied = voters.filter((id) => book.factsOf(id).trouble?.about === id);
  if (emptied.length * 2 < voters.length) return '';
  const why = `replica ${emptied.join(', ')} came back without its data, so no majority is left that has any`;
  return `${why}. Put the lost data folders back; or stop them, and go on with this one (eraft recover)`;
}
