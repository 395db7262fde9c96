#!/bin/sh
# Runs after installation and after every upgrade. It starts and restarts nothing: a running
# sidecar switches to the new binary automatically once no clone is in progress.
set -e

# This user only connects to mysqld's socket when the node is a donor (donor.os_user).
getent passwd resilver-donor >/dev/null ||
	useradd --system --home-dir /nonexistent --no-create-home --shell /usr/sbin/nologin resilver-donor

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
