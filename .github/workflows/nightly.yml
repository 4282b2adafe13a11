# The search for new bugs. The job fails if it has a finding, which then belongs into docs/known-issues.md.
name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  explore:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # GitHub ends a job after six hours. The builds and the last job of the search come on top of its own time.
    timeout-minutes: 350
    # The tests need Debian's packages, mounts and networks. A container engine cannot keep its layers on an overlay.
    container:
      image: buildpack-deps:bookworm-scm
      options: --init --privileged --volume /tmp --volume /var/tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: rustup toolchain install nightly --profile minimal
      - run: scripts/test explore --for 4h
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: findings-${{ matrix.runner }}
          path: |
            target/explore
            crates/dev/fuzz/artifacts
