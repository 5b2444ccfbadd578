name: Set up
description: Installs the tools that the recipes need, in a Debian container
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - shell: bash
      run: |
        git config --global --add safe.directory "$PWD"
        ops/setup
        echo "$PWD/.venv/bin" >>"$GITHUB_PATH"
