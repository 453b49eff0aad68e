#!/bin/sh
# Builds the wheel and the tarball that a release attaches, in clients/dist: sh clients/build.sh
set -eu
cd "$(dirname "$0")"
rm -rf dist
python3 -m pip wheel --quiet --no-deps --wheel-dir dist ./python
npm install --prefix typescript --no-package-lock --no-audit --no-fund --ignore-scripts
npm pack --pack-destination dist ./typescript
