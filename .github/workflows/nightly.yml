name: nightly
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix: # the parts of NIGHTLY in the Makefile; together they would exceed the time of one job
        part: [vuln, short, race-long, slow-long, cross, test-peers, test-release, kubernetes, kafka-clients,
          kafka-programs, s3, vault, shuffled, sleepers, celery-long, soak-long]
        include: # all fuzz targets would exceed it, too
          - {part: fuzz-long, half: 1}
          - {part: fuzz-long, half: 2}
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
        with: # also for SeaweedFS, RabbitMQ, Vault and .NET
          micromamba-version: 2.9.0-0
          init-shell: none
      - uses: dtolnay/rust-toolchain@1.100.0 # for the example in Rust
      - run: .ci/runtimes
      - run: make packages FOR=nightly
      - run: make nightly PARTS=${{ matrix.part }} HALF=${{ matrix.half }}
