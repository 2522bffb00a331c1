// The one file of prom-client that is needed here. Its index would load collectors, cluster and push gateway: megabytes in each node.
declare module 'prom-client/lib/registry.js' {
  export { Registry as default } from 'prom-client';
}
