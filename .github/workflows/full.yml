name: full
on:
  push:
    branches: [main]
  workflow_call: # by the workflow release
permissions:
  contents: read
jobs:
  full:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix: # the parts of FULL in the Makefile; compose has its own job
        part: [workflows, style, staticcheck, errcheck, vuln, static, slow, race, modules, clients, tls, kafka, browser,
          celery, life]
    container:
      image: golang:1.26-bookworm
      options: --privileged # power cuts and small disks mount file systems
      env: # the checkout belongs to another user
        GIT_CONFIG_COUNT: 1
        GIT_CONFIG_KEY_0: safe.directory
        GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          fetch-depth: 0 # the upgrade test builds the previous release
      - run: make packages FOR=full
      - run: make full PARTS=${{ matrix.part }}
  compose: # the container has no Docker engine
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: sudo make packages FOR=compose
      - run: make full PARTS=compose
