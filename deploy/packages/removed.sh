#!/bin/sh
# After the files are gone, or replaced. Configuration, keys and state stay until dpkg
# says `purge`; rpm has no such word. Data stay in any case.
set -e

if [ -z "$DPKG_ROOT" ] && [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
[ "$1" = purge ] || exit 0

etc=$DPKG_ROOT/etc/resilver
# A purge may come long after the removal, when resilver has come back in another way.
for other in /usr/bin/resilver /usr/local/bin/resilver /etc/systemd/system/resilver.service; do
	if [ -e "$DPKG_ROOT$other" ]; then
		echo "resilver: configuration, keys and state stay: $other is not of this package, and may need them"
		exit 0
	fi
done

# `resilver uninstall --package` has noted state_dir, and below it where old data lie.
places=$(cat "$etc/uninstalled" 2>/dev/null) || places=/var/lib/resilver
state=$DPKG_ROOT$(printf '%s\n' "$places" | head -n 1)

# Only the sidecar's own files: backups or old data may have been put there, too.
if [ "$state" != "$DPKG_ROOT" ] && [ -d "$state" ]; then
	rm -rf "$state/raft"
	(cd "$state" && find . -maxdepth 1 ! -type d \( -name '*.json' -o -name 'events.log*' \
		-o -name gossip.key -o -name attach.secret -o -name mysql.password -o -name fence.lease \
		-o -name journal.reserve -o -name starts-closed.env -o -name supervise.sock -o -name lock \) -delete)
	rmdir "$state" 2>/dev/null || true
	echo "resilver: removed the state and its keys in $state"
fi
if [ -L "$etc" ]; then
	echo "resilver: configuration and keys stay where the link $etc leads"
elif [ -d "$etc" ]; then
	rm -rf --one-file-system "$etc" || [ -z "$(ls -A "$etc")" ] # a mount point stays, empty
	echo "resilver: removed $etc, with its keys and passwords"
fi

printf '%s\n' "$places" | while IFS= read -r path; do
	if [ -n "$path" ] && [ -d "$DPKG_ROOT$path" ]; then
		echo "resilver: $path stays: a purge removes no data, old datadirs or archives"
	fi
done
