#!/bin/sh
# Runs before the binary is removed. dpkg passes `remove`; rpm passes the number of
# remaining versions, 0. Does nothing on an upgrade.
set -e

case "$1" in
remove | 0)
	# mysqld must be able to start without resilver afterwards. During a rebuild this command
	# fails, and the package stays installed.
	resilver uninstall --package

	# The operator enables this unit, so `resilver uninstall` does not know it.
	if [ -z "$DPKG_ROOT" ] && [ -d /run/systemd/system ]; then
		systemctl --quiet disable --now resilver-proxysql.service || true
	fi
	;;
esac
