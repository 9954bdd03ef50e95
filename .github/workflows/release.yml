# Tests, builds, signs and publishes the release of a tag. Started by hand, it is a dry run that publishes nothing.
# It has not run on GitHub yet. "Make a release" in CONTRIBUTING.md says what it needs.
name: release
on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:
permissions:
  contents: read
concurrency: release-${{ github.ref }}
env:
  PUBLISH: ${{ github.event_name == 'push' }}
jobs:
  full:
    uses: ./.github/workflows/full.yml
  build: # runs the tools of other people, so it may neither sign nor publish
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache: false
      - run: .ci/release source >"$RUNNER_TEMP/tag"
      - run: make release VERSION="$(cat "$RUNNER_TEMP/tag")"
      - uses: actions/upload-artifact@v4 # before the next step, whose downloads are not pinned
        with:
          name: dist
          path: dist
          overwrite: true
      - run: .ci/release install
  publish:
    needs: [full, build]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    environment: ${{ github.event_name == 'push' && 'release' || 'dry-run' }}
    permissions:
      contents: write # the release and the tags of contrib
      packages: write # the image and the chart
      id-token: write # signatures without a key, and trusted publishing
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - uses: sigstore/cosign-installer@v3
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - run: mkdir wheel && cp dist/*.whl wheel
      - run: .ci/release check
      - run: .ci/release draft
      - run: .ci/release npm
      - uses: pypa/gh-action-pypi-publish@release/v1
        if: env.PUBLISH == 'true'
        with:
          packages-dir: wheel
          skip-existing: true
      - run: .ci/release image
      - run: .ci/release tags
      - run: .ci/release announce
