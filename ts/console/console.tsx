// The entry point of the web console, which every node serves at /. It uses Preact and uPlot, and the build bundles it.
//
// The console uses only the public HTTP API of its own node. Diagnosis is in ts/doctor, and the server enforces
// permissions. Never build markup from strings: the content security policy in ts/server/http/console-files.ts forbids
// it.
//
// Start reading here, then cluster-state.ts.
import { render } from 'preact';
import { useEffect, useLayoutEffect, useState } from 'preact/hooks';
import { type ClusterAction, ConfirmationDialog } from './actions.js';
import { tokenStore } from './api.js';
import { Backup } from './backup.js';
import { Charts } from './charts.js';
import { type ClusterState, useClusterState } from './cluster-state.js';
import { Icon } from './components.js';
import { EventsView, RecentEvents } from './events.js';
import { Checks, ConnectionLost, HEALTH_LABELS, Health } from './health.js';
import { KeysView } from './keys.js';
import { NodeTable } from './nodes.js';
import { useRoute } from './route.js';
import { ShardsView } from './shards.js';
import { SignIn } from './sign-in.js';

const VIEWS = { '#overview': 'Overview', '#shards': 'Shards', '#keys': 'Keys', '#events': 'Events' };

/** Remounts the whole console when the token changes, so that no data of the previous user remains. */
function App() {
  const [sessionNumber, setSessionNumber] = useState(0);
  return <Session key={sessionNumber} onTokenChange={() => setSessionNumber(sessionNumber + 1)} />;
}

/**
 * The console for one user. A user who may not monitor the cluster has no `snapshot` of its state, and sees only the
 * keys.
 */
function Session({ onTokenChange }: { onTokenChange: () => void }) {
  const route = useRoute();
  const clusterState = useClusterState(/* withShardUsage */ route.view === '#shards');
  const { user, snapshot, error } = clusterState;
  const hash = Object.hasOwn(VIEWS, route.view) ? route.view : '#overview';
  const [theme, toggleTheme] = useTheme();
  const view = snapshot ? hash : '#keys';
  const healthLabel = error ? 'No contact' : snapshot && HEALTH_LABELS[snapshot.diagnosis.state];
  useEffect(() => {
    document.title = healthLabel ? `${healthLabel} · eraft` : 'eraft';
  }, [healthLabel]);
  const signOut = (): void => {
    tokenStore.clear();
    onTokenChange();
  };
  return (
    <>
      <header>
        <div class="bar">
          <span class="brand">
            <img src="icon.svg" alt="" />
            eraft
          </span>
          {snapshot && (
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
            {healthLabel && (
              <span class={`badge dot ${error ? 'critical' : snapshot?.diagnosis.state}`}>{healthLabel}</span>
            )}
          </span>
          {user && tokenStore.get() !== null && (
            <button type="button" class="quiet user" onClick={signOut}>
              Sign out {user.name}
            </button>
          )}
          <button
            type="button"
            class="quiet"
            aria-label="Dark theme"
            aria-pressed={theme === 'dark'}
            onClick={toggleTheme}
          >
            <Icon name={theme} />
          </button>
        </div>
      </header>
      <main class={error && 'stale'}>
        {error && <ConnectionLost error={error} snapshot={snapshot} />}
        {user === null && <SignIn onTokenChange={onTokenChange} />}
        <CurrentView view={view} theme={theme} {...clusterState} />
      </main>
    </>
  );
}

function CurrentView({ view, theme, user, snapshot, error }: ClusterState & { view: string; theme: string }) {
  const [action, setAction] = useState<ClusterAction>();
  if (!user) return null;
  if (snapshot === undefined || view === '#keys') return <KeysView rights={user} />;
  if (view === '#events') return <EventsView />;
  const { status, diagnosis, points, usage } = snapshot;
  // Cluster changes need a leader, so actions are offered only if there is one.
  const startAction = user.admin && !error && status.leader !== null ? setAction : undefined;
  return (
    <>
      {view === '#shards' ? (
        <ShardsView status={status} usage={usage} startAction={startAction} />
      ) : (
        <>
          {!error && <Health status={status} diagnosis={diagnosis} />}
          <Charts points={points} theme={theme} />
          <NodeTable status={status} usage={usage} startAction={startAction} />
          <Backup backup={status.backup} />
          <RecentEvents />
          {!error && <Checks diagnosis={diagnosis} />}
        </>
      )}
      {action && <ConfirmationDialog action={action} onClose={() => setAction(undefined)} />}
    </>
  );
}

/**
 * Returns the theme and a function that toggles it. The theme follows the system setting unless the user has overridden
 * it.
 */
function useTheme(): readonly ['light' | 'dark', () => void] {
  const [darkSchemeQuery] = useState(() => matchMedia('(prefers-color-scheme: dark)'));
  const prefersDark = (): boolean => (localStorage.getItem('eraft-dark') ?? String(darkSchemeQuery.matches)) === 'true';
  const [isDark, setDark] = useState(prefersDark);
  const theme = isDark ? 'dark' : 'light';
  useLayoutEffect(() => {
    document.documentElement.dataset.theme = theme;
    darkSchemeQuery.onchange = () => setDark(prefersDark());
  }, [theme]);
  const toggle = (): void => {
    // Store an override only if the new theme differs from the system setting.
    if (isDark === darkSchemeQuery.matches) localStorage.setItem('eraft-dark', String(!isDark));
    else localStorage.removeItem('eraft-dark');
    setDark(!isDark);
  };
  return [theme, toggle];
}

render(<App />, document.getElementById('page') as HTMLElement);
