// The entry point of the web console, which every node serves at /. It uses Preact and uPlot, and scripts/build.mjs
// bundles it.
//
// The console uses only the public HTTP API of its own node. Diagnosis is in ts/doctor, and the server enforces
// permissions. Never build markup from strings: the content security policy in ts/server/http/page.ts forbids it.
//
// Start reading here, then page/live.ts.
import { render } from 'preact';
import { useEffect, useLayoutEffect, useState } from 'preact/hooks';
import { type Action, Confirmation } from './actions.js';
import { token } from './api.js';
import { Charts } from './charts.js';
import { Checks, Health, OutOfTouch, VERDICTS } from './health.js';
import { Keys } from './keys.js';
import { type Live, useLive } from './live.js';
import { Nodes } from './nodes.js';
import { Icon } from './parts.js';
import { Shards } from './shards.js';
import { SignIn } from './sign-in.js';

const VIEWS = { '#overview': 'Overview', '#shards': 'Shards', '#keys': 'Keys' };

/** Remounts the whole console when the token changes, so that no data of the previous user remains. */
function Page() {
  const [visit, setVisit] = useState(0);
  return <Visit key={visit} onToken={() => setVisit(visit + 1)} />;
}

function Visit({ onToken }: { onToken: () => void }) {
  const live = useLive();
  const { user, seen, trouble } = live;
  const hash = useHash();
  const [theme, switchTheme] = useTheme();
  const view = seen ? hash : '#keys';
  const verdict = trouble ? 'No contact' : seen && VERDICTS[seen.diagnosis.state];
  useEffect(() => {
    document.title = verdict ? `${verdict} · eraft` : 'eraft';
  }, [verdict]);
  const signOut = (): void => {
    token.forget();
    onToken();
  };
  return (
    <>
      <header>
        <div class="bar">
          <span class="brand">
            <img src="icon.svg" alt="" />
            eraft
          </span>
          {seen && (
            <nav>
              {Object.entries(VIEWS).map(([href, name]) => (
                <a key={href} href={href} aria-current={href === view ? 'page' : undefined}>
                  {name}
                </a>
              ))}
            </nav>
          )}
          <span class="spacer" />
          <span role="status">
            {verdict && <span class={`badge dot ${trouble ? 'critical' : seen?.diagnosis.state}`}>{verdict}</span>}
          </span>
          {user && token.get() !== null && (
            <button type="button" class="quiet user" onClick={signOut}>
              Sign out {user.name}
            </button>
          )}
          <button
            type="button"
            class="quiet"
            aria-label="Dark theme"
            aria-pressed={theme === 'dark'}
            onClick={switchTheme}
          >
            <Icon name={theme} />
          </button>
        </div>
      </header>
      <main class={trouble && 'stale'}>
        {trouble && <OutOfTouch trouble={trouble} seen={seen} />}
        {user === null && <SignIn onToken={onToken} />}
        <View view={view} live={live} theme={theme} />
      </main>
    </>
  );
}

function View({ view, live: { user, seen, trouble }, theme }: { view: string; live: Live; theme: string }) {
  const [action, setAction] = useState<Action>();
  if (!user) return null;
  if (seen === undefined || view === '#keys') return <Keys rights={user} />;
  const { status, diagnosis, points } = seen;
  // Cluster changes need a leader, so actions are offered only if there is one.
  const act = user.admin && !trouble && status.leader !== null ? setAction : undefined;
  return (
    <>
      {view === '#shards' ? (
        <Shards status={status} act={act} />
      ) : (
        <>
          {!trouble && <Health status={status} diagnosis={diagnosis} />}
          <Charts points={points} theme={theme} />
          <Nodes status={status} act={act} />
          {!trouble && <Checks diagnosis={diagnosis} />}
        </>
      )}
      {action && <Confirmation action={action} onClose={() => setAction(undefined)} />}
    </>
  );
}

function useHash(): string {
  const [hash, setHash] = useState(location.hash);
  useLayoutEffect(() => {
    const follow = (): void => setHash(location.hash);
    addEventListener('hashchange', follow);
    return () => removeEventListener('hashchange', follow);
  }, []);
  return hash in VIEWS ? hash : '#overview';
}

/**
 * Returns the theme and a function that toggles it. The theme follows the system setting unless the user has overridden
 * it.
 */
function useTheme(): readonly ['light' | 'dark', () => void] {
  const [system] = useState(() => matchMedia('(prefers-color-scheme: dark)'));
  const wanted = (): boolean => (localStorage.getItem('eraft-dark') ?? String(system.matches)) === 'true';
  const [isDark, setDark] = useState(wanted);
  const theme = isDark ? 'dark' : 'light';
  useLayoutEffect(() => {
    document.documentElement.dataset.theme = theme;
    system.onchange = () => setDark(wanted());
  }, [theme]);
  const change = (): void => {
    if (isDark === system.matches) localStorage.setItem('eraft-dark', String(!isDark));
    else localStorage.removeItem('eraft-dark');
    setDark(!isDark);
  };
  return [theme, change];
}

render(<Page />, document.getElementById('page') as HTMLElement);
