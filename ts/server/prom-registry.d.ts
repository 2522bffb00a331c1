// Types for the only prom-client module that eraft imports. The package's index would also load its collectors, cluster
// support and push gateway, which cost megabytes per node.
declare module 'prom-client/lib/registry.js' {
  export { Registry as default } from 'prom-client';
}
