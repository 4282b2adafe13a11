# Builds and tests the release artifacts for a tag, and attaches them to a draft release, which a maintainer publishes.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  files:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    # The binaries must run with the C library of Debian 12. A container engine cannot keep its layers on an overlay.
    container:
      image: buildpack-deps:bookworm-scm
      options: --init --privileged --volume /tmp --volume /var/tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: scripts/release
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          path: target/dist/ottla-*-${{ matrix.architecture }}/*
          if-no-files-found: error

  # Only this job may write, and it runs no code of the repository.
  draft:
    needs: files
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: artifacts
      - name: Join and check the files of both architectures
        run: |
          mkdir files
          find artifacts -type f -exec cp {} files \;
          cd files
          sha256sum --check SHA256SUMS-amd64 SHA256SUMS-arm64
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" files/* --draft --verify-tag --title "Ottla ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
