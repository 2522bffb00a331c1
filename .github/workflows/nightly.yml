name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      seed:
        description: The ERAFT_SEED of a run to replay. Leave it empty for a new seed.

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The Redis suite takes its sources from Debian 12. The documentation's tests need namespaces.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: "20"
      - uses: mamba-org/setup-micromamba@v2 # for the test tools that Debian lacks
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup component add clippy rustfmt
      - run: scripts/install-test-tools.sh
      # Every test, including those of test/nightly-only.mjs, which .ci/run leaves out.
      - run: npm run test:nightly
        env:
          ERAFT_SEED: ${{ inputs.seed }}

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: "20"
      # This includes the development dependencies, because the build bundles some of them into the product.
      - name: npm audit
        run: git ls-files '*package-lock.json' | xargs dirname | xargs -t -I{} npm audit --package-lock-only --prefix {}
      - name: cargo audit
        if: ${{ !cancelled() }}
        run: cargo install --locked cargo-audit && cargo audit
