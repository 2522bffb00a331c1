// Tests the checks of Origin, Host and Sec-Fetch-* headers that protect against cross-site requests and DNS rebinding.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkOrigin } from '../../ts/server/http/origin.js';

const from = (origin: string, host = origin.replace(/.*\/\//, '')) => ({ origin, host });
const site = (relation: string, dest = 'empty') => ({ 'sec-fetch-site': relation, 'sec-fetch-dest': dest });

const CASES: readonly (readonly [string, boolean, Record<string, string>])[] = [
  ['a non-browser client', true, { host: 'any.example' }],
  ['the web console at an IPv4 address', true, from('http://10.0.0.1:2460')],
  ['the web console at an IPv6 address', true, from('http://[::1]:2460')],
  ['the web console at the advertised host name', true, from('http://db1:2460')],
  ['the web console behind an HTTPS proxy', true, { ...from('https://db.example', 'db1:2460'), ...site('same-origin') }],
  ['a link from another site', true, site('cross-site', 'document')],
  ['a form on another site', false, { ...from('https://evil.example', 'db1:2460'), ...site('cross-site', 'document') }],
  ['a page on another port', false, from('http://10.0.0.1:3000', '10.0.0.1:2460')],
  ['a sandboxed page', false, from('null', '10.0.0.1:2460')],
  ['a DNS-rebinding page', false, from('http://evil.example:2460')],
  ['a DNS-rebinding page on HTTPS', false, from('https://evil.example:2460')],
  ['a forged HTTP page that targets an HTTPS node', false, { ...from('http://db1:2460'), ...site('cross-site', 'document') }],
  ['a script tag', false, site('same-site', 'script')],
  ['a WebSocket from any page', false, { ...from('http://db1:2460'), upgrade: 'websocket' }],
];

for (const [who, isTaken, headers] of CASES) {
  test(`a request from ${who} is ${isTaken ? 'allowed' : 'rejected'} on a non-loopback listener`, () => {
    assert.equal(checkOrigin({ header: (name) => headers[name] ?? '' }, false, () => 'db1:2460') === undefined, isTaken);
  });
}
