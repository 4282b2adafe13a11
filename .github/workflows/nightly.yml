# The exploratory run, which searches for new bugs. The job fails if it finds one, which then belongs in
# docs/known-issues.md.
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
    # GitHub cancels a job after six hours. The builds and the run's last job take time beyond the run's time budget.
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
      - run: scripts/test explore --for 4h
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: findings-${{ matrix.runner }}
          path: |
            target/explore
            crates/dev/fuzz/artifacts
