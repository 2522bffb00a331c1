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
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
        with:
          test-tools: "true"
      - run: npm run test:nightly
        env:
          ERAFT_SEED: ${{ inputs.seed }}
