// The cluster changes that the web console offers. Each one opens a dialog that describes its effect and asks for
// confirmation.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import type { ShardStatus } from '../proto/status.js';
import { errorMessage, HttpError, isOutcomeUnknown, requestJson } from './api.js';
import { encodeQueryBytes, unescapeKey } from './bytes.js';
import { Alert, Dialog, RAW_INPUT_ATTRIBUTES } from './components.js';

export interface ClusterAction {
  readonly title: string;
  readonly description: string;
  readonly buttonLabel: string;
  readonly isIrreversible?: boolean;
  readonly fields?: ComponentChildren;
  /** Builds the request path, relative to /v1/cluster/, from the dialog's form. */
  readonly path: (form: FormData) => string;
}

/** Opens the confirmation dialog of an action. Undefined if the user cannot change the cluster at the moment. */
export type StartAction = ((action: ClusterAction) => void) | undefined;

export function ConfirmationDialog({ action, onClose }: { action: ClusterAction; onClose: () => void }) {
  const [isBusy, setBusy] = useState(false);
  const [failure, setFailure] = useState('');
  // The request that was rejected because it reduces fault tolerance. Submitting it again confirms it.
  const [riskyPath, setRiskyPath] = useState<string>();
  // A mutable object rather than state, so that a request that is still pending sees the change.
  const [dialogState] = useState(() => ({ closed: false }));
  const close = (): void => {
    // Call onClose only once, so that a late response does not close a newer dialog.
    if (!dialogState.closed) onClose();
    dialogState.closed = true;
  };
  const run = async (form: FormData): Promise<void> => {
    setBusy(true);
    setFailure('');
    let path: string | undefined;
    try {
      path = action.path(form);
      // The node's timeout, in milliseconds, is shorter than `REQUEST_TIMEOUT_MS` in api.ts.
      await requestJson(`cluster/${path}&timeout=10000${path === riskyPath ? '&force=true' : ''}`, { method: 'POST' });
      close();
    } catch (error) {
      if (error instanceof HttpError && error.body.code === 'ERAFT_NEEDS_FORCE') setRiskyPath(path);
      else if (path !== riskyPath) setRiskyPath(undefined);
      const inProgressHint =
        'The change may still be in progress: close this dialog to follow it. It is safe to retry.';
      setFailure(`${errorMessage(error)} ${isOutcomeUnknown(error) ? inProgressHint : ''}`);
      setBusy(false);
    }
  };
  return (
    <Dialog title={action.title} onSubmit={(form) => void run(form)} onClose={close}>
      <p class="muted">
        {action.description} {action.isIrreversible && <strong>This cannot be undone.</strong>}
      </p>
      {action.fields}
      {failure && <Alert tone="warning">{failure}</Alert>}
      <div class="row end">
        <button type="button" onClick={close}>
          {isBusy || failure ? 'Close' : 'Cancel'}
        </button>
        <button type="submit" class={action.isIrreversible ? 'primary critical' : 'primary'} disabled={isBusy}>
          {isBusy ? 'Working…' : `${action.buttonLabel}${riskyPath === undefined ? '' : ' anyway'}`}
        </button>
      </div>
    </Dialog>
  );
}

export function ActionButton({ startAction, action }: { startAction: StartAction; action: ClusterAction }) {
  return (
    <button type="button" class="small" aria-label={action.title} onClick={() => startAction?.(action)}>
      {action.buttonLabel}
    </button>
  );
}

const nodeOptions = (nodes: readonly number[]) =>
  nodes.map((id) => (
    <option key={id} value={id}>
      Node {id}
    </option>
  ));

export const transferLeadershipAction = (id: number): ClusterAction => ({
  title: `Transfer leadership to node ${id}`,
  description: 'Requests pause for a few milliseconds during the transfer, but do not fail.',
  buttonLabel: 'Lead',
  path: () => `nodes?op=lead&id=${id}`,
});

/** @param replacements - The ids of the non-voting nodes that could take over the vote of node `id`. */
export const removeNodeAction = (id: number, replacements: readonly number[]): ClusterAction => ({
  title: `Remove node ${id}`,
  description:
    'Its shards are first moved to other nodes. It can rejoin only as a new node, with an empty data directory.',
  buttonLabel: 'Remove',
  isIrreversible: true,
  fields: (
    <>
      {replacements.length > 0 && (
        <label>
          Replace it with
          <select name="by">
            <option value="">Let the cluster choose</option>
            {nodeOptions(replacements)}
          </select>
        </label>
      )}
      <label>
        Type {id} to confirm
        <input required pattern={String(id)} inputMode="numeric" {...RAW_INPUT_ATTRIBUTES} />
      </label>
    </>
  ),
  path: (form) => (form.get('by') ? `nodes?op=replace&id=${id}&by=${form.get('by')}` : `nodes?op=remove&id=${id}`),
});

export const cancelRemovalAction = (id: number): ClusterAction => ({
  title: `Cancel the removal of node ${id}`,
  description: 'The node stays in the cluster, and receives shards again.',
  buttonLabel: 'Keep',
  path: () => `nodes?op=cancelRemoval&id=${id}`,
});

export const splitShardAction = (): ClusterAction => ({
  title: 'Split a shard',
  description:
    'This key and the keys after it in its shard become a new shard. Transactions that span shards are slower.',
  buttonLabel: 'Split',
  isIrreversible: true,
  fields: (
    <label>
      First key of the new shard
      <input name="key" class="data" required {...RAW_INPUT_ATTRIBUTES} />
    </label>
  ),
  path: (form) => `shards?op=split&key=${encodeQueryBytes(unescapeKey(String(form.get('key'))))}`,
});

export const moveShardAction = ({ id, nodes }: ShardStatus, allNodes: readonly number[]): ClusterAction => ({
  title: `Move shard ${id}`,
  description:
    'The shard stays available while its data is copied. It remains pinned to these nodes until you release it.',
  buttonLabel: 'Move',
  fields: (
    <div class="row">
      {allNodes.map((node) => (
        <label key={node} class="checkbox">
          <input type="checkbox" name="node" value={node} defaultChecked={nodes.includes(node)} />
          Node {node}
        </label>
      ))}
    </div>
  ),
  path: (form) => {
    const targetNodes = form.getAll('node');
    if (targetNodes.length === 0) throw new RangeError('choose at least one node');
    return `shards?op=move&id=${id}&nodes=${targetNodes.join(',')}`;
  },
});

export const setShardLeaderAction = ({ id, nodes }: ShardStatus): ClusterAction => ({
  title: `Choose the leader of shard ${id}`,
  description: 'This node is the preferred leader until you release the shard.',
  buttonLabel: 'Lead',
  fields: (
    <label>
      Leader<select name="node">{nodeOptions(nodes)}</select>
    </label>
  ),
  path: (form) => `shards?op=lead&id=${id}&node=${form.get('node')}`,
});

/** Cancels the operator's choice of nodes and leader for the shard. */
export const releaseShardAction = ({ id }: ShardStatus): ClusterAction => ({
  title: `Release shard ${id}`,
  description: 'The cluster chooses the nodes and the leader of the shard automatically again.',
  buttonLabel: 'Release',
  path: () => `shards?op=release&id=${id}`,
});
