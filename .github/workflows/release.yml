name: release

on:
  push:
    tags: ["v*"]
  # Who changes how a release is made sees it built, and nothing is published.
  pull_request:
    paths: [.github/workflows/release.yml, .goreleaser.yaml, Dockerfile, .dockerignore, deploy/notices.sh, clients/build.sh]

permissions: {}

env:
  # Built here, from sources that Go compares with its checksum database.
  GORELEASER: github.com/goreleaser/goreleaser/v2@v2.17.0
  SYFT: github.com/anchore/syft/cmd/syft@v1.57.2
  COSIGN: github.com/sigstore/cosign/v3/cmd/cosign@v3.1.1

jobs:
  ci:
    if: github.ref_type == 'tag'
    permissions:
      contents: read
    uses: ./.github/workflows/ci.yml

  # This build runs code from PyPI and npm that no checksum pins, so its job may neither sign nor publish.
  clients:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: sh clients/build.sh
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: clients
          path: clients/dist
          if-no-files-found: error

  snapshot:
    needs: clients
    if: github.ref_type != 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/go
        with:
          cache: "false"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: clients
          path: clients/dist
      - run: go run "$GORELEASER" release --snapshot --skip=sbom,sign
      - run: dist/relay_linux_amd64_v1/relay version | grep SNAPSHOT
      - run: for archive in dist/*.tar.gz; do tar -tzf "$archive" LICENSE THIRD_PARTY_NOTICES; done
      - run: grep '\.whl$' dist/checksums.txt && grep '\.tgz$' dist/checksums.txt
      - run: docker buildx create --use && docker buildx build --platform linux/amd64,linux/arm64 .

  publish:
    needs: [ci, clients]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: write # the release
      packages: write # the image
      id-token: write # the signatures
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/go
        with:
          cache: "false"
      - run: go install "$GORELEASER" && go install "$SYFT" && go install "$COSIGN"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: clients
          path: clients/dist
      # Before the release, which names the image.
      - name: image
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
          IMAGE: ghcr.io/relay/relay
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GITHUB_TOKEN"
          docker buildx create --use
          docker buildx build --platform linux/amd64,linux/arm64 --provenance=mode=max --sbom=true \
            --build-arg "VERSION=$GITHUB_REF_NAME" --tag "$IMAGE:$GITHUB_REF_NAME" \
            --metadata-file "$RUNNER_TEMP/image.json" --push .
          cosign sign --yes "$IMAGE@$(jq -r '."containerimage.digest"' "$RUNNER_TEMP/image.json")"
      - name: archives
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
        run: goreleaser release
