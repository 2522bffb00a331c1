/** Tests of Redis that eraft does not pass, by reason: parts of their names. */
export const DIFFERENCES: Readonly<Record<string, readonly string[]>> = {
  'a value has at most 1 MiB': ['Very big payload in GET/SET'],
  'no such command': ['MULTI with SAVE', 'MULTI with SHUTDOWN'],
  'a plain write does not look whether its key is new': ['Keyspace notifications: new key test'],
  'no cmsgpack, no loadstring, no settings of cjson': ['cmsgpack', 'Binary code loading failed', 'JSON smoke test'],
  'INFO does not count scripts': ['SCRIPTING FLUSH ASYNC'],
  'all replicas must draw the same numbers': ['random numbers are random now'],
  'a script may change its libraries, as the next one has new ones': [
    'Try trick global protection',
    'Try trick readonly table',
  ],
};
