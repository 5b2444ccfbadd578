name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  linux:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container:
      image: rust:1.100-bookworm
      # Tests mount volumes and create namespaces.
      options: --privileged --init
    env:
      # For buildah: overlay mounts do not nest.
      STORAGE_DRIVER: vfs
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: apt-get update && apt-get install -y --no-install-recommends buildah
      - run: rustup component add llvm-tools
      - run: just dist
      - run: just image
      # These are the same for all architectures.
      - if: runner.arch == 'X64'
        run: just chart worker-libraries
      - uses: actions/upload-artifact@v7
        with:
          name: linux-${{ runner.arch }}
          path: target/dist/weir*
          if-no-files-found: error
  macos:
    runs-on: macos-15
    steps:
      - uses: actions/checkout@v7
      - run: rustup default 1.100 && brew install just
      - run: just archive
      - uses: actions/upload-artifact@v7
        with:
          name: macos
          path: target/dist/weir*
          if-no-files-found: error
  draft:
    needs: [linux, macos]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - run: sha256sum weir* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." weir* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
