name: Go of the releases
description: Installs the Go that the Dockerfile pins, where Dependabot updates it. go.mod names the oldest Go that will do.
inputs:
  cache:
    description: Whether to keep modules and compiled packages between runs.
    default: "true"
runs:
  using: composite
  steps:
    - id: pin
      shell: bash
      run: sed -n 's/^FROM .*golang:\([0-9.]*\)-.*/version=\1/p' Dockerfile | grep . >>"$GITHUB_OUTPUT"
    - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
      with:
        go-version: ${{ steps.pin.outputs.version }}
        cache: ${{ inputs.cache }}
