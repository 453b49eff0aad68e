# The archives of a release, for .github/workflows/release.yml. CONTRIBUTING.md says how to build them without a release.
version: 2
project_name: relay

builds:
  # As in the Dockerfile; test/compose compares the two.
  - env: [CGO_ENABLED=0]
    flags: [-trimpath]
    ldflags: ["-s -w -X github.com/relay/relay/internal/app.version=v{{ .Version }}"]
    goos: [linux, darwin]
    goarch: [amd64, arm64]
    mod_timestamp: "{{ .CommitTimestamp }}"
    hooks:
      post:
        - cmd: sh deploy/notices.sh dist/notices/{{ .Os }}_{{ .Arch }}/THIRD_PARTY_NOTICES
          env: ["GOOS={{ .Os }}", "GOARCH={{ .Arch }}"]

# With the times of the commit, the same commit and the same Go make the same archives again.
archives:
  - builds_info: {mtime: "{{ .CommitDate }}"}
    files:
      - {src: "{LICENSE,README.md,CHANGELOG.md,CONTRIBUTING.md,SECURITY.md}", info: {mtime: "{{ .CommitDate }}"}}
      - {src: "dist/notices/{{ .Os }}_{{ .Arch }}/THIRD_PARTY_NOTICES", strip_parent: true, info: {mtime: "{{ .CommitDate }}"}}
      - {src: "docs/**.{md,png,svg}", info: {mtime: "{{ .CommitDate }}"}}
      - {src: "deploy/*/**", info: {mtime: "{{ .CommitDate }}"}}
      - {src: "examples/*/**", info: {mtime: "{{ .CommitDate }}"}} # the manual links to them
      - {src: "clients/python/{LICENSE,README.md,pyproject.toml}", info: {mtime: "{{ .CommitDate }}"}}
      - {src: "clients/python/src/relay_inbox/*.{py,sql,typed}", info: {mtime: "{{ .CommitDate }}"}}
      - {src: "clients/typescript/{LICENSE,README.md,package.json,tsconfig.json,tsconfig.esm.json}", info: {mtime: "{{ .CommitDate }}"}}
      - {src: "clients/typescript/src/*.ts", info: {mtime: "{{ .CommitDate }}"}}

checksum:
  name_template: checksums.txt
  extra_files: [{glob: "clients/dist/*"}]

sboms:
  - artifacts: archive
    args: ["$artifact", "--output", "spdx-json=$document"]

# Without a key: the certificate in the bundle names the workflow and the tag.
signs:
  - artifacts: checksum
    cmd: cosign
    signature: "${artifact}.sigstore.json"
    args: [sign-blob, --yes, "--bundle=${signature}", "${artifact}"]

changelog:
  disable: true

release:
  prerelease: auto
  extra_files: [{glob: "clients/dist/*"}]
  header: |
    [What changed](https://github.com/relay/relay/blob/{{ .Tag }}/CHANGELOG.md)
    and [how to check a download](https://github.com/relay/relay/blob/{{ .Tag }}/SECURITY.md#check-a-download).
    The image is `ghcr.io/relay/relay:{{ .Tag }}`.
