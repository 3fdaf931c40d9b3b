# The suites that .ci/run omits or shortens.
name: Weekly

on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    name: make ${{ matrix.target }} ${{ matrix.args }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          - target: boot
          - target: packages
          - target: kernels
          - target: databases
          - target: soak
          - target: cover
          - target: sim
          - { target: sim, args: --services --hours 20 }
          - target: fuzz
          - target: nemesis
          - { target: nemesis, args: --postgresql sync }
          - { target: nemesis, args: --pgbouncer }
          - { target: nemesis, args: --production }
          - { target: nemesis, args: --service redis }
          - { target: nemesis, args: --service mariadb }
          - { target: nemesis, args: --latent }
          - { target: nemesis, args: --provider }
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          python: "3.13"
      - run: sudo env "PATH=$PATH" make "$TARGET" ARGS="$ARGS"
        env:
          TARGET: ${{ matrix.target }}
          ARGS: ${{ matrix.args }}
