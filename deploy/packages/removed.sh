#!/bin/sh
# Runs after the files are removed or replaced. Configuration, keys and state are deleted
# only by a dpkg purge; rpm has no equivalent. Database files are never deleted.
set -e

if [ -z "$DPKG_ROOT" ] && [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
[ "$1" = purge ] || exit 0

etc=$DPKG_ROOT/etc/resilver
# resilver may have been reinstalled by another method between the removal and the purge.
for other in /usr/bin/resilver /usr/local/bin/resilver /etc/systemd/system/resilver.service; do
	if [ -e "$DPKG_ROOT$other" ]; then
		echo "resilver: kept configuration, keys and state: $other belongs to another installation, which may need them"
		exit 0
	fi
done

# Delete only what `resilver uninstall --package` listed: the directories may contain other
# files.
if ! left=$(cat "$etc/uninstalled" 2>/dev/null); then
	[ ! -d "$etc" ] || echo "resilver: kept $etc and state_dir, including keys, because they may contain other files"
	exit 0
fi
rm "$etc/uninstalled"
printf '%s\n' "$left" | while IFS= read -r line; do
	path=$DPKG_ROOT${line#* }
	[ -e "$path" ] || [ -L "$path" ] || continue
	case $line in
	"own /"?*) rm -rf --one-file-system "$path" ;;
	"dir /"*)
		if rmdir "$path" 2>/dev/null; then
			echo "resilver: removed ${line#* }, including its keys"
		else
			echo "resilver: removed resilver's files and keys from ${line#* }; other files were kept"
		fi
		;;
	"data /"*) echo "resilver: ${line#* } stays in place: a purge never deletes data, old datadirs or archives" ;;
	esac
done
