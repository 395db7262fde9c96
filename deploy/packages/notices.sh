#!/bin/sh
# Prints the licences and notices of all code linked into resilver. Searches each package's
# directory and its parents up to the module root. Fails if a module has none.
set -e

packages=$(GOOS=linux go list -deps -f '{{with .Module}}{{if not .Main}}{{with .Replace}}{{.Path}} {{.Version}}{{else}}{{.Path}} {{.Version}}{{end}}|{{.Dir}}|{{$.Dir}}{{end}}{{end}}' ./cmd/resilver)

# Prints MODULE VERSION|FILE for each file, or MODULE VERSION| if a module has none.
list() {
	echo "Go $(go env GOVERSION)|$(go env GOROOT)/LICENSE"
	echo "$packages" | while IFS='|' read -r module top dir; do
		while :; do
			found=
			for file in "$dir"/[Ll][Ii][Cc][Ee][Nn][CcSs][Ee]* "$dir"/COPYING* "$dir"/NOTICE* "$dir"/PATENTS*; do
				if [ -f "$file" ]; then
					found=yes
					echo "$module|$file"
				fi
			done
			[ "$dir" != "$top" ] || break
			dir=${dir%/*}
		done
		[ -n "$found" ] || echo "$module|"
	done
}

cat <<'END'
resilver's licence is in the file LICENSE. It includes third-party code under the
licences below. To get the source of a module, run:
go mod download MODULE@VERSION
END
list | LC_ALL=C sort -u | while IFS='|' read -r module file; do
	[ -n "$file" ] || { echo "$module has no licence file" >&2; exit 1; }
	printf '\n======== %s: %s\n\n' "$module" "${file##*/}"
	cat "$file"
done
