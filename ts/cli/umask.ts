// The files that commands create contain data or private keys, so the CLI restricts its umask. The programs that it
// runs for the user must not inherit that.

const OWNER_ONLY = 0o077;
let inheritedUmask: number | undefined;

export function restrictUmask(): void {
  inheritedUmask ??= process.umask(OWNER_ONLY);
}

/** Runs a synchronous function with the umask that this process was started with. */
export function withInheritedUmask<T>(action: () => T): T {
  if (inheritedUmask === undefined) return action();
  process.umask(inheritedUmask);
  try {
    return action();
  } finally {
    process.umask(OWNER_ONLY);
  }
}
