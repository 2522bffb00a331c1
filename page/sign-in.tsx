// The sign-in form, shown when the node requires a token.
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { token } from './api.js';
import { submitted } from './parts.js';

export function SignIn({ onToken }: { onToken: () => void }) {
  const [wasRefused] = useState(token.get() !== null);
  const field = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => {
    token.forget();
    field.current?.focus();
  }, []);
  const signIn = (form: FormData): void => {
    token.set(String(form.get('token')).trim());
    onToken();
  };
  return (
    <form class="card sign-in" onSubmit={submitted(signIn)}>
      <h1>Sign in</h1>
      <p class="muted">This cluster requires a token. It is kept in this tab until you close the tab or sign out.</p>
      {!isSecureContext && (
        <p class="notice warning">This connection is not encrypted: others on the network can read your token.</p>
      )}
      <label>
        Token
        <input
          ref={field}
          name="token"
          type="password"
          autocomplete="current-password"
          pattern="\s*[!-~]+\s*"
          required
        />
      </label>
      {wasRefused && (
        <p class="notice critical" role="alert">
          The token was rejected. It may have expired or been revoked.
        </p>
      )}
      <button type="submit" class="primary">
        Sign in
      </button>
    </form>
  );
}
