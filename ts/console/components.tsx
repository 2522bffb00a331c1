// Small components that several views share.
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';

const CIRCLE = 'M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18';
/** SVG path data, on a grid of 24 by 24. */
const ICONS = {
  ok: `${CIRCLE}M8 12.5l3 3 5-6`,
  note: `${CIRCLE}M12 11v5M12 8v.01`,
  unknown: `${CIRCLE}M8 12h8`,
  warning: 'M12 3.5 2.5 20h19zM12 10v4M12 17v.01',
  critical: `${CIRCLE}M9 9l6 6M15 9l-6 6`,
  light: 'M12 8a4 4 0 1 0 0 8 4 4 0 0 0 0-8M12 2v2M12 20v2M2 12h2M20 12h2M5 5l1 1M18 18l1 1M5 19l1-1M18 6l1-1',
  dark: 'M20 14.5A8.5 8.5 0 1 1 9.5 4 7.6 7.6 0 0 0 20 14.5',
};

export function Icon({ name }: { name: keyof typeof ICONS }) {
  return (
    <svg class={`icon ${name}`} viewBox="0 0 24 24" role="img" aria-label={name}>
      <path d={ICONS[name]} />
    </svg>
  );
}

/** Renders text, with the parts between backticks as inline code. */
export function TextWithCode({ text }: { text: string }) {
  return <>{text.split('`').map((part, i) => (i % 2 === 0 ? part : <code key={i}>{part}</code>))}</>;
}

/** Shows local time. The tooltip has the exact time in UTC, in the form that `eraft restore --at` accepts. */
export function Timestamp({ ms }: { ms: number }) {
  const date = new Date(ms);
  return (
    <time dateTime={date.toISOString()} title={date.toISOString()}>
      {date.toLocaleString(undefined, { dateStyle: 'medium', timeStyle: 'medium' })}
    </time>
  );
}

export function Alert({ tone, children }: { tone: 'warning' | 'critical'; children: ComponentChildren }) {
  return (
    <p class={`notice ${tone}`} role="alert">
      {children}
    </p>
  );
}

/** Lists values by their names. */
export function Facts({ facts }: { facts: Readonly<Record<string, ComponentChildren>> }) {
  return (
    <dl>
      {Object.entries(facts).map(([name, fact]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{fact}</dd>
        </div>
      ))}
    </dl>
  );
}

interface DialogProps {
  readonly title: string;
  readonly onSubmit: (form: FormData) => void;
  readonly onClose: () => void;
  readonly children: ComponentChildren;
}

/** A modal form. It traps the keyboard focus, and restores the focus when it closes. */
export function Dialog({ title, onSubmit, onClose, children }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const element = dialog.current;
    element?.showModal();
    return () => element?.close();
  }, []);
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <form onSubmit={formSubmitHandler(onSubmit)}>
        <h2>{title}</h2>
        {children}
      </form>
    </dialog>
  );
}

export function formSubmitHandler(onSubmit: (form: FormData) => void): (event: Event) => void {
  return (event) => {
    event.preventDefault();
    onSubmit(new FormData(event.currentTarget as HTMLFormElement));
  };
}

/**
 * Attributes for inputs that hold keys or values. They stop the browser from correcting or saving the text, or sending
 * it to a spell checker.
 */
export const RAW_INPUT_ATTRIBUTES = { autocomplete: 'off', autocapitalize: 'off', spellcheck: false } as const;

export function TableHead({ names }: { names: readonly string[] }) {
  return (
    <thead>
      <tr>
        {names.map((name) => (
          <th key={name} scope="col">
            {name}
          </th>
        ))}
      </tr>
    </thead>
  );
}

interface PagerProps {
  /** The zero-based index of the current page. */
  readonly page: number;
  readonly hasMore: boolean;
  readonly onPage: (page: number) => void;
}

export function Pager({ page, hasMore, onPage }: PagerProps) {
  if (page === 0 && !hasMore) return null;
  return (
    <div class="row pager">
      <span class="muted spacer">Page {page + 1}</span>
      <button type="button" disabled={page === 0} onClick={() => onPage(page - 1)}>
        Previous
      </button>
      <button type="button" disabled={!hasMore} onClick={() => onPage(page + 1)}>
        Next
      </button>
    </div>
  );
}
