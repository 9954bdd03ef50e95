name: full
on:
  push:
    branches: [main]
  workflow_call: # by the workflow release
permissions:
  contents: read
jobs:
  full:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix: # the parts of FULL in the Makefile; compose has its own job
        part: [workflows, unused, vuln, static, slow, race, modules, clients, tls, kafka, browser, celery, bridge, life]
    container:
      image: golang:1.27.5-bookworm
      options: --privileged --init # tests mount file systems, and wait until killed processes are gone
      env: # the checkout belongs to another user
        GIT_CONFIG_COUNT: 1
        GIT_CONFIG_KEY_0: safe.directory
        GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
          fetch-depth: 0 # the upgrade test builds the previous release
      - uses: actions/setup-node@249970729cb0ef3589644e2896645e5dc5ba9c38 # v6.5.0
        with:
          node-version-file: .node-version # Debian's is too old
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with: # also for RabbitMQ
          micromamba-version: 2.9.0-0
          init-shell: none
      - run: .ci/runtimes
      - run: make packages FOR=full
      - run: make full PARTS=${{ matrix.part }}
  compose: # the container has no Docker engine
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version-file: go.mod
      - run: sudo make packages FOR=compose
      - run: make full PARTS=compose
