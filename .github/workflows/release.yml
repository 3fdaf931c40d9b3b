# For a tag vVERSION, builds the packages, the image and their checksums, and attaches them to a
# draft release. A maintainer reviews and publishes the draft.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    name: ${{ matrix.architecture }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          if ! grep -qxF "__version__ = \"${GITHUB_REF_NAME#v}\"" watchdog/__init__.py; then
            echo "::error::the tag $GITHUB_REF_NAME differs from __version__ in watchdog/__init__.py"
            exit 1
          fi
      - name: Build the packages
        run: |
          sudo sh packaging/prerequisites.sh python3 venv deb rpm
          make deb rpm
      - name: Build the image
        run: |
          docker build -f Containerfile -t quorumdog -t "quorumdog:${GITHUB_REF_NAME#v}" .
          docker save -o "quorumdog-image-${GITHUB_REF_NAME#v}-$(uname -m).tar" quorumdog
      - name: Run the package and the image
        run: |
          sudo apt-get install -y ./quorumdog_*.deb
          quorumdog --version
          docker run --rm quorumdog quorumdog init --nodes a=127.0.0.1
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          if-no-files-found: error
          path: |
            quorumdog_*.deb
            quorumdog-*.rpm
            quorumdog-image-*.tar

  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          path: dist
          merge-multiple: true
      - name: Write the checksums and the notes
        run: |
          (cd dist && sha256sum quorumdog* >SHA256SUMS)
          awk -v version="${GITHUB_REF_NAME#v}" \
            '/^## / { inside = $2 == version; next } inside' CHANGELOG.md >notes.txt
          test -s notes.txt
      - name: Create the draft
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.txt dist/*
        env:
          GH_TOKEN: ${{ github.token }}
