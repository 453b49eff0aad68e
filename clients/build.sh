#!/bin/sh
# Builds the wheel and the tarball that a release attaches, in clients/dist: sh clients/build.sh
set -eu
cd "$(dirname "$0")"
rm -rf dist typescript/dist
venv=$(mktemp -d)
trap 'rm -rf "$venv"' EXIT
python3 -m venv "$venv"
"$venv/bin/pip" install --quiet "$(grep '^hatchling==' ../.ci/packages/requirements.txt)"
"$venv/bin/pip" wheel --quiet --no-deps --no-build-isolation --wheel-dir dist ./python
npm install --prefix typescript --no-package-lock --no-audit --no-fund --ignore-scripts
npm pack --pack-destination dist ./typescript
