# Everything that CI does is in .ci/run, which also works on your own machine: see docs/internals/ci.md.
name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: golang:1.26-trixie
      # The tests use io_uring, mount file systems and create network namespaces.
      options: --privileged --init
    env:
      # The checkout belongs to the runner's user, and the container runs as root.
      GIT_CONFIG_PARAMETERS: "'safe.directory=*'"
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the release guard builds every release from the history
      - run: .ci/run
