name: Prepare
description: Installs the tools that the scripts expect, in a container of Debian 12. The scripts install the rest.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - name: Install Rust and the libraries
      shell: bash
      run: |
        # The checkout belongs to the runner's user, and the container runs as root.
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        . scripts/build-env
        build_needs 1
        echo "$HOME/.cargo/bin" >> "$GITHUB_PATH"
    - name: Install Python
      shell: bash
      run: |
        compat-tests/toolchains python
        . compat-tests/kafka/env
        echo "$OTTLA_COMPAT_CACHE/toolchains/bin" >> "$GITHUB_PATH"
