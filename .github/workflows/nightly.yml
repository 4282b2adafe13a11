# The long run. Each part has a job of its own, because GitHub ends a job after six hours.
name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          # shellcheck disable=SC2266 # The script is not the shell's `test`.
          scripts/test parts | jq --raw-input --raw-output '"names=\(split(" "))"' >> "$GITHUB_OUTPUT"

  part:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        exclude:
          # The tests of the packages build them for amd64.
          - { part: image, runner: ubuntu-24.04-arm }
          # These parts need a virtual machine for kTLS, which the tests have only for amd64.
          - { part: slow, runner: ubuntu-24.04-arm }
          - { part: kafka, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 350
    # The tests need Debian's packages, mounts and networks. A container engine cannot keep its layers on an overlay.
    container:
      image: buildpack-deps:bookworm-scm
      options: --init --privileged --volume /tmp --volume /var/tmp
    env:
      PART: ${{ matrix.part }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - if: matrix.part == 'fuzz'
        run: rustup toolchain install nightly --profile minimal
      - run: scripts/test "$PART"
      - name: Fail if a step was left out
        run: |
          # shellcheck disable=SC2266 # The script is not the shell's `test`.
          scripts/test status | grep "^$PART  *passed "
