// The sign-in form, shown when the node requires a token.
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { tokenStore } from './api.js';
import { Alert, formSubmitHandler } from './components.js';

export function SignIn({ onTokenChange }: { onTokenChange: () => void }) {
  // This form appears only after HTTP 401, so a token that is still stored has been rejected.
  const [wasRejected] = useState(tokenStore.get() !== null);
  const tokenInput = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => {
    tokenStore.clear();
    tokenInput.current?.focus();
  }, []);
  const signIn = (form: FormData): void => {
    tokenStore.set(String(form.get('token')).trim());
    onTokenChange();
  };
  return (
    <form class="card sign-in" onSubmit={formSubmitHandler(signIn)}>
      <h1>Sign in</h1>
      <p class="muted">This cluster requires a token. It is kept in this tab until you close the tab or sign out.</p>
      {!isSecureContext && (
        <p class="notice warning">This connection is not encrypted: others on the network can read your token.</p>
      )}
      <label>
        Token
        <input
          ref={tokenInput}
          name="token"
          type="password"
          autocomplete="current-password"
          pattern="\s*[!-~]+\s*"
          required
        />
      </label>
      {wasRejected && <Alert tone="critical">The token was rejected. It may have expired or been revoked.</Alert>}
      <button type="submit" class="primary">
        Sign in
      </button>
    </form>
  );
}
