#!/bin/sh
# Prints the version of the source tree. Run it from the repository root.
#   0.6.0                       the release: the commit that wrote this number into VERSION, or a tree without git
#   0.6.0+12.gabc12345          12 commits later
#   0.6.0+12.gabc12345.dirty    with uncommitted changes
# dpkg and rpm sort these in this order, and before 0.6.1.
set -eu

file=cmd/internal/version/VERSION
number=$(cat $file)

# A source archive may have been unpacked inside some other repository.
if [ ! -e .git ] || ! commit=$(git rev-parse HEAD 2>/dev/null); then
	echo "$number"
	exit
fi

release=$(git log -1 --format=%H -- $file)
later=$(git rev-list --count "$release..HEAD")
dirty=$(git diff --quiet HEAD || echo .dirty)

# In a shallow clone, the oldest commit appears to add every file, so it may not be the release.
if [ "$later$dirty" = 0 ] && git rev-parse --quiet --verify "$release^" >/dev/null; then
	echo "$number"
else
	printf '%s+%s.g%.8s%s\n' "$number" "$later" "$commit" "$dirty"
fi
