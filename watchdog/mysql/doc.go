// Package mysql controls one mysqld through its Unix socket, and is the only package of the sidecar that runs SQL.
// [Server] has one method for each operation, such as probing the server, reading GTID sets, controlling and
// configuring replication, taking the server offline, or cloning a donor.
//
// Each session detects whether the server is MySQL or MariaDB, and the dialect interface hides the differences.
// Methods document those that matter to callers: MariaDB has no server_uuid, super_read_only, offline_mode or
// mysqld-auto.cnf, uses a different kind of GTID set, and does not reveal the replication password.
//
// Every statement has a deadline. A statement that exceeds it returns [ErrStatementTimeout] and is killed on the
// server. It occupies one of the few sessions until it has really ended, so that a hung server is not flooded with
// connections. Probing and fencing then use a second, equally small set of sessions.
//
// Sessions run with sql_log_bin=0. It is turned on only for accounts, empty transactions and the release of waiting
// commits. The package makes no decisions (see watchdog/policy), starts and stops no process, and writes no file.
// It may import only watchdog and config packages.
//
// The receiver is the replication I/O thread, and the applier is the SQL thread. A sandbox is a temporary mysqld that
// does not listen on the network.
//
// Start with server.go, or with readonly.go and primary.go to follow a failover:
//   - server.go, connection.go, session.go, rows.go: connections, statements and results
//   - errors.go: error classification; the tables of replication errors are in watchdog/state
//   - dialect.go, mysql.go, mariadb.go: differences between the engines. Longer parts are in mariadb_*.go or next
//     to the method that uses them.
//   - observe.go, observe_sources.go: probing the server and its replication threads; applierwork.go: their
//     progress within a transaction
//   - gtid.go, gtid_reuse.go: GTID sets
//   - source.go, attach.go, filters.go, threads.go, login*.go, replicate_until.go: replication from a source
//   - readonly.go: the four ways to set a server read-only; killclients.go: disconnecting clients
//   - commits.go, processlist.go: whether commits complete, also while the disk is full or hangs
//   - primary.go, semisync.go, events.go: promotion, semi-sync and scheduled events
//   - offline.go, offline_lock.go, persist_offline.go: keeping a server offline; blockers.go: sessions that prevent
//     it
//   - contents.go, donor.go, clone.go, mariadb_backupstate.go: cloning
//   - bufferpool.go: buffer pool dumps
//   - objects.go, userobjects.go, schema.go, extensions.go: objects created with SQL
//   - checksum*.go, snapshot.go: comparing tables
//   - restorerows*.go: restoring the rows on which an applier has stopped
//   - repair*.go, missingrows.go: repairing the rows that a comparison has found; sideeffects*.go: checking that a
//     repair changes nothing else
//   - undo.go: rolling back transactions (flashback); inspector.go: what `resilver backup undo` reads
//   - grants*.go, install.go, passwords.go: resilver's accounts and privileges
package mysql
