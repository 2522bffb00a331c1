// Divides the CPU time of a long series of seeds between the profiles.
import type { Profile } from './run-options.js';

/** Control-plane seeds find most bugs sooner, but some bugs need load. */
const CONTROL_PLANE_SHARE = 0.7;

export class ProfileMix {
  readonly #cpuMs: Record<Profile, number> = { 'client-load': 0, 'control-plane': 0 };

  /** The profile that has had less than its share so far. */
  get next(): Profile {
    const { 'client-load': clientLoad, 'control-plane': controlPlane } = this.#cpuMs;
    return controlPlane <= CONTROL_PLANE_SHARE * (clientLoad + controlPlane) ? 'control-plane' : 'client-load';
  }

  add({ profile, cpuMs }: { readonly profile: Profile; readonly cpuMs: number }): void {
    this.#cpuMs[profile] += cpuMs;
  }
}
