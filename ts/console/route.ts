// The URL's fragment holds the console's current view, as in `#keys?prefix=user:&key=user:1`, so that it can be shared
// as a link. Keys and prefixes are escaped as they are displayed (bytes.ts).
import { useLayoutEffect, useState } from 'preact/hooks';

export interface ConsoleRoute {
  /** Such as `#keys`. */
  readonly view: string;
  readonly parameters: URLSearchParams;
}

/** Returns a new object after each navigation. */
export function useRoute(): ConsoleRoute {
  const [route, setRoute] = useState(currentRoute);
  useLayoutEffect(() => {
    const onHashChange = (): void => setRoute(currentRoute());
    addEventListener('hashchange', onHashChange);
    return () => removeEventListener('hashchange', onHashChange);
  }, []);
  return route;
}

function currentRoute(): ConsoleRoute {
  const [view = ''] = location.hash.split('?');
  return { view, parameters: new URLSearchParams(location.hash.slice(view.length)) };
}

/** Returns a link that lists the keys with `prefix`, and opens `key`. */
export function keysLink(prefix: string, key?: string): string {
  const query = String(new URLSearchParams(key === undefined ? { prefix } : { prefix, key }));
  // The separators / and : are valid in a fragment, and keep the link readable.
  return `#keys?${query.replace(/%2F|%3A/g, decodeURIComponent)}`;
}
