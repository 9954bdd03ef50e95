# Tests, builds, signs and publishes the release of a tag. Started by hand, it is a dry run that publishes nothing.
# It has not run on GitHub yet. docs/internals/publishing.md says what it needs.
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
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: golang:1.27.5-bookworm
      env: # the checkout belongs to another user
        GIT_CONFIG_COUNT: 1
        GIT_CONFIG_KEY_0: safe.directory
        GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
      - uses: actions/setup-node@249970729cb0ef3589644e2896645e5dc5ba9c38 # v6.5.0
        with:
          node-version-file: .node-version # Debian's is too old
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      - run: .ci/runtimes
      - run: make packages FOR=release
      - run: .ci/release source >"$RUNNER_TEMP/tag"
      - run: make release VERSION="$(cat "$RUNNER_TEMP/tag")"
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with: # before the next step, whose downloads are not pinned
          name: dist
          path: dist
          overwrite: true
      - run: .ci/release install
  publish:
    needs: [full, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: ${{ github.event_name == 'push' && 'release' || 'dry-run' }}
    permissions:
      contents: write # the release and the tags of contrib
      packages: write # the image and the chart
      id-token: write # signatures without a key, and trusted publishing
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          name: dist
          path: dist
      - uses: sigstore/cosign-installer@881c63bd87e38389154debd8331404ce7ca8a3ab # v4.1.4
      - uses: actions/setup-node@249970729cb0ef3589644e2896645e5dc5ba9c38 # v6.5.0
        with:
          node-version-file: .node-version
      - run: mkdir wheel && cp dist/*.whl wheel
      - run: .ci/release check
      - run: .ci/release draft
      - run: .ci/release npm
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2
        if: env.PUBLISH == 'true' # `.ci/release install` checks the wheel with the same twine; raise both together
        with:
          packages-dir: wheel
          skip-existing: true
      - run: .ci/release image
      - run: .ci/release tags
      - run: .ci/release announce
