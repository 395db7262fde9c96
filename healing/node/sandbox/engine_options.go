package sandbox

import (
	"regexp"
)

// mySQLIsolationOptions returns the options that every temporary MySQL gets, whatever its option files say. With them it
// listens only on its socket, starts no replication or events, and uses little memory. They were tested on MySQL 9.7.4.
func mySQLIsolationOptions() []string {
	return []string{
		"--skip-networking", "--loose-mysqlx=OFF",
		"--event-scheduler=OFF", "--skip-replica-start", "--init-connect=", "--skip-log-bin",
		"--daemonize=OFF", "--initialize=OFF", "--initialize-insecure=OFF", "--log-tc=tc.log",
		"--read-only=OFF", "--super-read-only=OFF", "--offline-mode=OFF", "--innodb-read-only=OFF",
		"--loose-rpl-semi-sync-source-enabled=OFF", "--loose-rpl-semi-sync-replica-enabled=OFF",
		"--loose-rpl-semi-sync-master-enabled=OFF", "--loose-rpl-semi-sync-slave-enabled=OFF", // up to MySQL 8.4
		"--loose-group-replication-start-on-boot=OFF",
		"--general-log=OFF", "--slow-query-log=OFF", "--log-output=FILE",
		"--log-error-services=log_filter_internal; log_sink_internal", "--log-error-suppression-list=",
		"--log-error-verbosity=2",
		"--large-pages=OFF", "--memlock=OFF", "--innodb-dedicated-server=OFF",
		"--innodb-buffer-pool-load-at-startup=OFF", "--innodb-buffer-pool-dump-at-shutdown=OFF",
		"--auto-generate-certs=OFF", "--caching-sha2-password-auto-generate-rsa-keys=OFF",
		"--innodb-fast-shutdown=1", "--innodb-force-recovery=0",
	}
}

// mySQLTestStartOptions returns the options that make a test-start small and fast. A test-start runs a temporary mysqld
// on a clone to validate it. The doublewrite buffer is off, because a clone is discarded if that mysqld crashes.
func mySQLTestStartOptions() []string {
	return []string{
		"--innodb-buffer-pool-chunk-size=134217728",
		"--innodb-buffer-pool-instances=1", "--key-buffer-size=8", "--innodb-doublewrite=OFF",
		"--performance-schema=OFF", "--max-connections=20",
		// Otherwise the server would need a key for its server_uuid, and it may not add one to the keyring.
		"--binlog-encryption=OFF",
		// The live server may have these only as persisted variables, and they default to OFF before MySQL 9.
		"--gtid-mode=ON", "--enforce-gtid-consistency=ON",
	}
}

// scratchOptions returns the options of the scratch server, the empty temporary mysqld that runs CLONE. They make it as
// small as possible: it needs 160 MB of memory and starts in 0.7 s. Of the performance schema, only the clone tables
// are enabled.
func scratchOptions() []string {
	options := []string{
		"--plugin-load-add=mysql_clone.so", "--secure-file-priv=NULL",
		"--innodb-buffer-pool-size=5M", "--innodb-log-buffer-size=1M", "--innodb-redo-log-capacity=8M",
		"--innodb-doublewrite=OFF", "--innodb-read-io-threads=1", "--innodb-write-io-threads=1",
		"--innodb-purge-threads=1", "--innodb-page-cleaners=1",
		"--table-open-cache=16", "--table-definition-cache=400", "--max-connections=10",
		"--thread-cache-size=0", "--key-buffer-size=8",
		"--performance-schema=ON", "--performance-schema-instrument=memory/%=OFF",
		"--performance-schema-instrument=wait/io/file/%=OFF",
	}
	for _, name := range []string{
		"accounts-size", "digests-size", "events-stages-history-long-size", "events-stages-history-size",
		"events-statements-history-long-size", "events-statements-history-size",
		"events-transactions-history-long-size", "events-transactions-history-size",
		"events-waits-history-long-size", "events-waits-history-size", "hosts-size", "users-size",
		"max-cond-instances", "max-file-instances", "max-index-stat", "max-metadata-locks",
		"max-mutex-instances", "max-prepared-statements-instances", "max-program-instances",
		"max-rwlock-instances", "max-socket-instances", "max-table-handles", "max-table-instances",
		"max-table-lock-stat", "session-connect-attrs-size",
	} {
		options = append(options, "--performance-schema-"+name+"=0")
	}
	return append(options, "--performance-schema-max-file-handles=64", "--performance-schema-max-thread-instances=64")
}

// mariaDBIsolationOptions returns the options that every temporary MariaDB gets, whatever its option files say. With
// them it listens only on its socket, and starts no replication or events.
func mariaDBIsolationOptions() []string {
	return []string{
		"--skip-networking", "--event-scheduler=OFF", "--skip-slave-start", "--init-connect=", "--log-tc=tc.log",
		"--innodb-read-only=OFF", "--loose-binlog-directory=",
		"--loose-rpl-semi-sync-master-enabled=OFF", "--loose-rpl-semi-sync-slave-enabled=OFF",
		"--loose-wsrep-on=OFF", "--loose-wsrep-provider=none", "--loose-feedback=OFF", "--loose-server-audit-logging=OFF",
		"--general-log=OFF", "--slow-query-log=OFF", "--log-output=FILE",
		"--large-pages=OFF", "--memlock=OFF",
		"--innodb-buffer-pool-load-at-startup=OFF", "--innodb-buffer-pool-dump-at-shutdown=OFF",
		"--innodb-fast-shutdown=1", "--innodb-force-recovery=0",
	}
}

// mariaDBTestStartOptions returns the options that make a test-start use little memory. A test-start runs a temporary
// mysqld on a clone to validate it. On MariaDB 10.11, only the buffer pool size affected how long that takes.
func mariaDBTestStartOptions() []string {
	return []string{
		"--key-buffer-size=16384", "--aria-pagecache-buffer-size=8388608",
		"--innodb-doublewrite=OFF", "--performance-schema=OFF", "--max-connections=20",
	}
}

// preparedTransactionsError matches MariaDB's error about transactions that were left prepared. Any clone of a replica
// with the optimistic parallel applier is affected (MDEV-36025).
var preparedTransactionsError = regexp.MustCompile(`Found \d+ prepared transactions!.*--tc-heuristic-recover`)
