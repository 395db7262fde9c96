#!/bin/sh
# Runs before the binary is replaced, because a running sidecar switches to a new binary
# automatically. It fails if that would mix this release with running sidecars older than 0.6.
# The new binary is not unpacked yet, so the installed one asks the local sidecar.
# `resilver install` makes the same check in cmd/internal/install/releases.go.

[ "$1" != abort-upgrade ] && [ -z "$DPKG_ROOT" ] || exit 0
binary=${RESILVER_BINARY:-/usr/bin/resilver}
config=${RESILVER_CONFIG:-/etc/resilver/resilver.yaml}
[ -x "$binary" ] && [ -r "$config" ] || exit 0

# admin.socket may be a dotted key, or be nested in block or flow style.
socket=$(sed -n -E -e 's/^admin\.socket: */socket: /p' -e '/^admin:/,/^[^ #]/{/^(admin:| )/p;}' "$config" |
	sed -n -E "s/^([^#]*[ {,])?socket: *[\"']?([^\"',} ]+).*/\\2/p")

ask() { timeout 20 "$binary" "$@" -o json --socket "${socket:-/run/resilver/resilver.sock}" 2>/dev/null; }

# Without a running sidecar, nothing switches to the new binary.
status=$(ask status)
self=$(printf '%s\n' "$status" | sed -n 's/^  "node": "\(.*\)",\{0,1\}$/\1/p')
[ -n "$self" ] || exit 0

# outdated reads indented JSON, and prints the names of the other nodes that run a release before
# 0.6. The version of those is a commit. The first two releases have no `node list`, and their
# status tells only whose sidecar runs; $1 is then "status".
outdated() {
	name='' runs='' old=yes
	while IFS= read -r line; do
		value=${line#*: } && value=${value%,} && value=${value#\"} && value=${value%\"}
		case $1:$line in
		*':      "name": '*) name=$value ;;
		'list:      "alive": true'*) runs=yes ;;
		'status:      "reason": '*) [ "$value" = no-report ] || runs=yes ;;
		'list:      "release": '*)
			case ${value#v} in 0.[0-5].*) ;; [0-9]*.[0-9]*.*) old='' ;; esac
			;;
		*':    }'*)
			if [ -n "$name" ] && [ "$name" != "$self" ] && [ -n "$runs" ] && [ -n "$old" ]; then printf '%s ' "$name"; fi
			name='' runs='' old=yes
			;;
		esac
	done
}

nodes=''
if list=$(ask node list); then
	nodes=$(printf '%s\n' "$list" | outdated list)
elif ! "$binary" node list --help 2>&1 | grep -q 'resilver node list'; then
	nodes=$(printf '%s\n' "$status" | outdated status)
fi
[ -n "$nodes" ] || exit 0

cat >&2 <<EOF
resilver on $(echo "${nodes% }" | sed 's/ /, /g') is older than 0.6, and cannot run in one cluster with this release. Nothing was changed.
Fix: upgrade every node to 0.6 first. Or stop all sidecars, upgrade every node, and start them again.
With automatic failover, first run \`resilver config set policy.mode=observe\` (with managed semi-sync, add
\`policy.semi_sync=manual\`), and wait until \`resilver status\` has no "failover:" or "semi-sync:" line.
Otherwise the primary becomes read-only when the sidecars stop.
EOF
exit 1
