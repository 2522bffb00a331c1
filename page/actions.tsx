// The cluster changes that the console offers. Each one opens a dialog that describes its effect and asks for
// confirmation.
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
  readonly isFinal?: boolean;
  readonly fields?: ComponentChildren;
  /** Builds the request path, relative to /v1/cluster/, from the dialog's form. */
  readonly path: (form: FormData) => string;
}

/** Opens the confirmation dialog of an action. Undefined if the user cannot change the cluster at the moment. */
export type Act = ((action: Action) => void) | undefined;

export function Confirmation({ action, onClose }: { action: Action; onClose: () => void }) {
  const [isBusy, setBusy] = useState(false);
  const [failure, setFailure] = useState('');
  const [left] = useState(() => ({ early: false }));
  const close = (): void => {
    if (!left.early) onClose(); // Call onClose only once, so that a late response does not close a newer dialog.
    left.early = true;
  };
  const run = async (form: FormData): Promise<void> => {
    setBusy(true);
    setFailure('');
    try {
      await ask(`cluster/${action.path(form)}&timeout=10000`, { method: 'POST' });
      close();
    } catch (error) {
      const goesOn = 'The change may still be in progress: close this dialog to follow it. It is safe to retry.';
      setFailure(`${reasonOf(error)} ${mayHaveHappened(error) ? goesOn : ''}`);
      setBusy(false);
    }
  };
  return (
    <Dialog title={action.title} onSubmit={(form) => void run(form)} onClose={close}>
      <p class="muted">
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
  title: `Transfer leadership to node ${id}`,
  effect: 'Requests pause for a few milliseconds during the transfer, but do not fail.',
  verb: 'Lead',
  path: () => `nodes?op=lead&id=${id}`,
});

/** @param replacements - The nodes that could replace it as a voter. */
export const removeNode = (id: number, heirs: readonly number[]): Action => ({
  title: `Remove node ${id}`,
  effect: 'Its shards are first moved to other nodes. It can rejoin only as a new node, with an empty data directory.',
  verb: 'Remove',
  isFinal: true,
  fields: (
    <>
      {heirs.length > 0 && (
        <label>
          Replace it with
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
  effect: 'This key and the keys after it in its shard become a new shard. Transactions that span shards are slower.',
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
  effect: 'The shard stays available while its data is copied. It remains pinned to these nodes until you release it.',
  verb: 'Move',
  fields: (
    <div class="row">
      {all.map((node) => (
        <label key={node} class="checkbox">
          <input type="checkbox" name="node" value={node} defaultChecked={nodes.includes(node)} />
          Node {node}
        </label>
      ))}
    </div>
  ),
  path: (form) => {
    const [to, least] = [form.getAll('node'), Math.min(3, nodes.length)];
    if (to.length < least)
      throw new RangeError(`choose at least ${least} nodes, so that the shard keeps its fault tolerance`);
    return `shards?op=move&id=${id}&nodes=${to.join(',')}`;
  },
});

export const leadShard = ({ id, nodes }: ShardStatus): Action => ({
  title: `Choose the leader of shard ${id}`,
  effect: 'This node is the preferred leader until you release the shard.',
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
  effect: 'The cluster chooses the nodes and the leader of the shard automatically again.',
  verb: 'Release',
  path: () => `shards?op=release&id=${id}`,
});
