// Changes of the cluster. Each says what it does, and waits for a confirmation.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import type { ShardStatus } from '../ts/proto/status.js';
import { ask, mayHaveHappened, reasonOf } from './api.js';
import { inQuery, typed } from './bytes.js';
import { Dialog, VERBATIM } from './parts.js';

export interface Action {
  readonly title: string;
  readonly effect: string;
  readonly verb: string;
  /** It cannot be undone. */
  readonly isFinal?: boolean;
  readonly fields?: ComponentChildren;
  /** Below /v1/cluster/. */
  readonly path: (form: FormData) => string;
}

/** undefined: this user cannot change the cluster now. */
export type Act = ((action: Action) => void) | undefined;

export function Confirmation({ action, onClose }: { action: Action; onClose: () => void }) {
  const [isBusy, setBusy] = useState(false);
  const [failure, setFailure] = useState('');
  const [left] = useState(() => ({ early: false }));
  const close = (): void => {
    if (!left.early) onClose(); // an answer that comes late closes no other dialog
    left.early = true;
  };
  const run = async (form: FormData): Promise<void> => {
    setBusy(true);
    setFailure('');
    try {
      await ask(`cluster/${action.path(form)}&timeout=10000`, { method: 'POST' });
      close();
    } catch (error) {
      const goesOn = 'The change may still be under way: close this to watch it. Asking again does no harm.';
      setFailure(`${reasonOf(error)} ${mayHaveHappened(error) ? goesOn : ''}`);
      setBusy(false);
    }
  };
  return (
    <Dialog title={action.title} onSubmit={(form) => void run(form)} onClose={close}>
      <p class="soft">
        {action.effect} {action.isFinal && <strong>This cannot be undone.</strong>}
      </p>
      {action.fields}
      {failure && (
        <p class="notice warning" role="alert">
          {failure}
        </p>
      )}
      <div class="row end">
        <button type="button" onClick={close}>
          {isBusy || failure ? 'Close' : 'Cancel'}
        </button>
        <button type="submit" class={action.isFinal ? 'primary critical' : 'primary'} disabled={isBusy}>
          {isBusy ? 'Working…' : action.verb}
        </button>
      </div>
    </Dialog>
  );
}

export function ActionButton({ act, action }: { act: NonNullable<Act>; action: Action }) {
  return (
    <button type="button" class="small" aria-label={action.title} onClick={() => act(action)}>
      {action.verb}
    </button>
  );
}

const optionsOf = (nodes: readonly number[]) =>
  nodes.map((id) => (
    <option key={id} value={id}>
      Node {id}
    </option>
  ));

export const leadCluster = (id: number): Action => ({
  title: `Let node ${id} lead`,
  effect: 'The leader hands over. Requests wait for some milliseconds, and do not fail.',
  verb: 'Lead',
  path: () => `nodes?op=lead&id=${id}`,
});

/** @param heirs - nodes that could take its place */
export const removeNode = (id: number, heirs: readonly number[]): Action => ({
  title: `Remove node ${id}`,
  effect: 'Its shards go to other nodes first. It can come back only as a new node, with an empty data folder.',
  verb: 'Remove',
  isFinal: true,
  fields: (
    <>
      {heirs.length > 0 && (
        <label>
          Replace it by
          <select name="by">
            <option value="">Let the cluster choose</option>
            {optionsOf(heirs)}
          </select>
        </label>
      )}
      <label>
        Type {id} to confirm
        <input required pattern={String(id)} inputMode="numeric" {...VERBATIM} />
      </label>
    </>
  ),
  path: (form) => (form.get('by') ? `nodes?op=replace&id=${id}&by=${form.get('by')}` : `nodes?op=remove&id=${id}`),
});

export const split = (): Action => ({
  title: 'Split a shard',
  effect: 'The keys from this one on become a shard of their own. A transaction cannot have keys of two shards.',
  verb: 'Split',
  isFinal: true,
  fields: (
    <label>
      First key of the new shard
      <input name="key" class="data" required {...VERBATIM} />
    </label>
  ),
  path: (form) => `shards?op=split&key=${inQuery(typed(String(form.get('key'))))}`,
});

export const moveShard = ({ id, nodes }: ShardStatus, all: readonly number[]): Action => ({
  title: `Move shard ${id}`,
  effect: 'It is served while its new nodes get a copy. It stays on them until you release it.',
  verb: 'Move',
  fields: (
    <div class="row">
      {all.map((node) => (
        <label key={node} class="tick">
          <input type="checkbox" name="node" value={node} defaultChecked={nodes.includes(node)} />
          Node {node}
        </label>
      ))}
    </div>
  ),
  path: (form) => {
    const [to, least] = [form.getAll('node'), Math.min(3, nodes.length)];
    if (to.length < least)
      throw new RangeError(`choose ${least} or more nodes, so that the shard stays as safe as it is`);
    return `shards?op=move&id=${id}&nodes=${to.join(',')}`;
  },
});

export const leadShard = ({ id, nodes }: ShardStatus): Action => ({
  title: `Choose who leads shard ${id}`,
  effect: 'That node leads it whenever it can, until you release the shard.',
  verb: 'Lead',
  fields: (
    <label>
      Leader<select name="node">{optionsOf(nodes)}</select>
    </label>
  ),
  path: (form) => `shards?op=lead&id=${id}&node=${form.get('node')}`,
});

export const releaseShard = ({ id }: ShardStatus): Action => ({
  title: `Release shard ${id}`,
  effect: 'The cluster chooses again where it lives, and who leads it.',
  verb: 'Release',
  path: () => `shards?op=release&id=${id}`,
});
