// The dialog that edits one key. Every write is conditional on the revision that the user saw, so it never silently
// overwrites a concurrent change.
import { useMemo, useState } from 'preact/hooks';
import type { JsonBytes } from '../ts/base/bytes.js';
import { ask, mayHaveHappened, Refusal, reasonOf } from './api.js';
import { bytesOf, isPlainText, jsonOf, preview, spelt, startsWith, typed } from './bytes.js';
import type { Entry } from './entries.js';
import { Dialog, VERBATIM } from './parts.js';

/** A browser takes seconds to lay out longer text. */
const EDITED_LENGTH_MAX = 200_000;

/** The current state of the key after a conditional write failed. Null if the key was deleted. */
type Found = (Pick<Entry, 'revision'> & Partial<Entry>) | null;

interface EditorProps {
  /** Undefined when a new key is being created. */
  readonly entry: Entry | undefined;
  readonly prefix: string;
  /** The key prefixes that the user may write. */
  readonly writable: readonly JsonBytes[];
  readonly onClose: () => void;
}

export function Editor({ entry, prefix, writable, onClose }: EditorProps) {
  const value = entry?.value ?? '';
  const text = useMemo(() => (isPlainText(value) ? value : spelt(value)), [value]);
  const isEditable = text.length <= EDITED_LENGTH_MAX;
  const [isDeleting, setDeleting] = useState(false);
  const { write, isBusy, failure, found, forget, revision } = useWrite(entry, onClose);
  const submit = (form: FormData): void => {
    const key = entry?.key ?? jsonOf(typed(String(form.get('key'))));
    const given = String(form.get('value'));
    const ttlMs = Number(form.get('seconds')) * 1000 || undefined;
    if (isDeleting) void write(key, { delete: key });
    else if (isEditable)
      void write(key, { put: key, value: jsonOf(form.has('escapes') ? typed(given) : bytesOf(given)), ttlMs });
  };
  if (entry && !writable.some((one) => startsWith(entry.key, one)))
    return <Viewer entry={entry} text={text} onClose={onClose} />;
  const verb = found === undefined ? 'Save' : 'Overwrite';
  return (
    <Dialog title={entry ? 'Edit key' : 'New key'} onSubmit={submit} onClose={onClose}>
      <label>
        Key
        <input
          name="key"
          class="data"
          required
          readOnly={entry !== undefined}
          defaultValue={entry ? spelt(entry.key) : prefix}
          onInput={forget}
          {...VERBATIM}
        />
      </label>
      {isEditable ? (
        <Fields text={text} hasEscapes={!isPlainText(value)} isFirst={entry !== undefined} />
      ) : (
        <p class="notice note">
          This value is too large to edit here. Use <code>eraft get</code> and <code>eraft put</code>.
        </p>
      )}
      {found !== undefined && <Conflict found={found} isNew={entry === undefined} />}
      {failure && (
        <p class="notice critical" role="alert">
          {failure}
        </p>
      )}
      {isDeleting && (
        <p class="notice critical" role="alert">
          Delete this key? This cannot be undone.
        </p>
      )}
      <p class="muted">
        Applies only if the key {revision === undefined ? 'does not exist' : `still has revision ${revision}`}.
      </p>
      <div class="row">
        {entry && (
          <button type="button" onClick={() => setDeleting(!isDeleting)}>
            {isDeleting ? 'Keep key' : 'Delete…'}
          </button>
        )}
        <span class="spacer" />
        <button type="button" onClick={onClose}>
          Cancel
        </button>
        <button
          type="submit"
          class={isDeleting || found !== undefined ? 'primary critical' : 'primary'}
          disabled={isBusy || !(isEditable || isDeleting)}
          onClick={onlyOnce}
        >
          {isDeleting ? 'Delete' : verb}
        </button>
      </div>
    </Dialog>
  );
}

function Viewer({ entry, text, onClose }: { entry: Entry; text: string; onClose: () => void }) {
  const shown = text.length > EDITED_LENGTH_MAX ? `${text.slice(0, EDITED_LENGTH_MAX)}…` : text;
  return (
    <Dialog title="View key" onSubmit={onClose} onClose={onClose}>
      <label>
        Key
        <input class="data" readOnly value={spelt(entry.key)} />
      </label>
      <label>
        Value
        <textarea class="data" rows={7} readOnly value={shown} />
      </label>
      <div class="row">
        <span class="muted spacer">Revision {entry.revision}. You do not have permission to change this key.</span>
        <button type="submit">Close</button>
      </div>
    </Dialog>
  );
}

/** Without this, the second click of a double click on Save could hit the Overwrite button that replaces it. */
function onlyOnce(event: MouseEvent): void {
  if (event.detail > 1) event.preventDefault();
}

function useWrite(entry: Entry | undefined, onDone: () => void) {
  const [found, setFound] = useState<Found>();
  const [failure, setFailure] = useState('');
  const [isBusy, setBusy] = useState(false);
  const revision = (found === undefined ? entry : found)?.revision;
  const write = async (key: JsonBytes, operation: object): Promise<void> => {
    const when = [revision === undefined ? { key, exists: false } : { key, revision }];
    setBusy(true);
    setFailure('');
    try {
      await ask('transact', { method: 'POST', body: JSON.stringify({ when, ops: [operation] }) });
      onDone();
    } catch (error) {
      const outcome = mayHaveHappened(error)
        ? 'The write may have been applied. It is safe to retry.'
        : 'Nothing was changed.';
      if (error instanceof Refusal && Array.isArray(error.body.failed)) setFound(error.body.failed[0].current);
      else setFailure(`${reasonOf(error)} ${outcome}`);
      setBusy(false);
    }
  };
  return { write, isBusy, failure, found, revision, forget: () => setFound(undefined) };
}

/**
 * @param focusValue - Focuses the value field instead of the key field, where a repeated Enter would submit the form.
 */
function Fields({ text, hasEscapes, isFirst }: { text: string; hasEscapes: boolean; isFirst: boolean }) {
  return (
    <>
      <label>
        Value
        <textarea name="value" class="data" rows={7} defaultValue={text} autofocus={isFirst} {...VERBATIM} />
      </label>
      <label class="checkbox">
        <input type="checkbox" name="escapes" defaultChecked={hasEscapes} />
        Interpret \xNN as a byte, and \\ as a backslash
      </label>
      <label>
        Expires in seconds
        <input name="seconds" type="number" min={1} max={1e9} placeholder="Never (removes any existing expiry)" />
      </label>
    </>
  );
}

function Conflict({ found, isNew }: { found: Found; isNew: boolean }) {
  const what = isNew ? 'This key already exists' : 'This key was changed after you opened it';
  return (
    <p class="notice warning" role="alert">
      {found === null ? 'This key was deleted after you opened it' : what}, so nothing was written.{' '}
      {found?.value !== undefined && (
        <>
          Its current value is: <bdi class="data">{preview(found.value)}</bdi>
        </>
      )}
    </p>
  );
}
