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

# `resilver uninstall --package` has noted what is resilver's own: its directories may hold anything.
if ! left=$(cat "$etc/uninstalled" 2>/dev/null); then
	[ ! -d "$etc" ] || echo "resilver: $etc and state_dir stay, with their keys: it is not known what else they hold"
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
			echo "resilver: removed ${line#* }, with its keys"
		else
			echo "resilver: removed its own files and keys in ${line#* }; the rest stays"
		fi
		;;
	"data /"*) echo "resilver: ${line#* } stays: a purge removes no data, old datadirs or archives" ;;
	esac
done
