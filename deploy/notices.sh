#!/bin/sh
# Writes the licences and notices of all other code in the relay binary for $GOOS and $GOARCH to a file.
# The Dockerfile and .goreleaser.yaml run it at the top of the repository: sh deploy/notices.sh FILE
set -eu
out=${1:?usage: sh deploy/notices.sh FILE}
export CGO_ENABLED=0 LC_ALL=C

# A line for each linked package: its module, the module's folder, and its own folder.
go_root=$(go env GOROOT)
packages=$(go list -deps -f "{{if .Standard}}Go $(go env GOVERSION)|$go_root|{{.Dir}}
{{- else if not .Module.Main}}{{.Module.Path}} {{.Module.Version}}|{{.Module.Dir}}|{{.Dir}}{{end}}" .)

# Code that a module has copied keeps its own licence beside it, so every folder from the package up to the module counts.
files=$(printf '%s\n' "$packages" | while IFS='|' read -r module top folder; do
  licensed=
  while [ "${#folder}" -ge "${#top}" ]; do
    for file in "$folder"/*; do
      [ -f "$file" ] || continue
      case ${file##*/} in
      *.go) continue ;;
      [Ll][Ii][Cc][Ee][Nn][CcSs][Ee]* | COPYING*) licensed=yes ;;
      [Nn][Oo][Tt][Ii][Cc][Ee]* | PATENTS*) ;;
      *) continue ;;
      esac
      printf '%s: %s|%s\n' "$module" "${file#"$top"/}" "$file"
    done
    folder=${folder%/*}
  done
  [ -n "$licensed" ] || { echo "notices.sh: $module has no licence file in $top" >&2; exit 1; }
done)

mkdir -p "$(dirname "$out")"
{
  echo "The relay binary contains the following software, under these licences and notices."
  printf '%s\n' "$files" | sort -u | while IFS='|' read -r title file; do
    printf '\n======== %s ========\n\n' "$title"
    cat "$file"
  done
} >"$out"
