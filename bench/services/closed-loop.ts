// The write load that the cases of bench:services share.

const CALLERS = 512;
/** Multiplying by this prime scatters consecutive keys and expiry times. */
export const SCATTER_PRIME = 7_919;

/** Runs `CALLERS` concurrent loops of `call` while `shouldContinue` is true. Returns the number of calls. */
export async function runClosedLoop(
  shouldContinue: (callCount: number) => boolean,
  call: (i: number) => Promise<unknown>,
): Promise<number> {
  let callCount = 0;
  const caller = async (): Promise<void> => {
    while (shouldContinue(callCount)) await call(callCount++);
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  return callCount;
}
