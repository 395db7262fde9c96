#!/bin/bash
# Imitates the first start of the official mariadb image: a temporary server without networking
# creates the accounts and a database from environment variables, and then the real server starts.
set -euo pipefail
data=/var/lib/mysql
if [ "$(id -u)" = 0 ]; then
	MYSQL_ROOT_PASSWORD=$(cat "$MYSQL_ROOT_PASSWORD_FILE")
	export MYSQL_ROOT_PASSWORD
	chown mysql: $data
	exec setpriv --reuid=mysql --regid=mysql --init-groups "$0" "$@"
fi
if [ ! -d $data/mysql ]; then
	mariadb-install-db "${@:2}" --skip-test-db --skip-log-bin --auth-root-authentication-method=normal >/dev/null
	"$@" --skip-networking &
	until mariadb -u root -e 'SELECT 1' >/dev/null 2>&1; do sleep 0.2; done
	mariadb -u root -e "CREATE DATABASE shop; SET sql_log_bin=0; ALTER USER root@localhost IDENTIFIED BY '${MYSQL_ROOT_PASSWORD//\'/\'\'}'"
	kill %1
	wait
fi
exec "$@"
