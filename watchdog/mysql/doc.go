// Package mysql is one mysqld, seen through its unix socket: the only place
// that speaks SQL. One method per intent: observe it, compare GTID sets,
// control its replication threads, read its source configuration and set it
// up again, close it to clients and open it, and have it clone from a donor.
//
// Server speaks to MySQL and to MariaDB. Which one it is, each session asks
// when it begins; all that differs is behind dialect, one type for each. What a
// caller must know of the differences is at the methods: MariaDB has no
// server_uuid, no super_read_only, no offline_mode and no mysqld-auto.cnf, its
// GTID sets are of another kind, and it does not show the source's password.
//
// Where to look:
//   - server.go, connection.go, session.go, rows.go: connections, statements with
//     deadlines, and their answers; errors.go: what kind of failure an error is.
//     The tables of replication errors, by number, are in package watchdog.
//   - dialect.go: what the engines differ in; mysql.go and mariadb.go: the
//     statements that differ in their words only. Longer parts of MariaDB's are in
//     mariadb_*.go, those of MySQL beside the method that they belong to.
//   - observe.go: observations; observe_sources.go: replication threads and their errors. gtid.go, gtid_reuse.go: GTID sets.
//   - source.go, attach.go, filters.go, threads.go, login.go, replicate_until.go: the source
//     of a replica, and replication from it.
//   - offline.go, offline_lock.go, persist_offline.go, readonly.go, events.go: keeping
//     clients, writers and events out; blockers.go: who would be in the way of that.
//   - contents.go, donor.go, clone.go: what matters to a copy.
//   - objects.go, userobjects.go, schema.go, extensions.go: what was made by SQL.
//   - checksum.go, checksum_table.go, snapshot.go: comparing tables.
//   - restorerows*.go: giving back the rows at which an applier stands. mend*.go, missingrows.go:
//     writing those that a comparison has found. undo.go: taking back transactions.
//   - grants*.go, install.go, passwords.go: the accounts of resilver, and
//     what a session may do.
//
// It judges nothing (that is package watchdog), starts and stops no process,
// and touches no file. Nothing it does is written to the server's binary log:
// each of its sessions runs with sql_log_bin=0.
//
// Every statement has a deadline. One that does not end by then is reported
// as ErrStatementTimeout and killed in the server; until it has really ended it keeps its
// place among the few sessions, so that a hanging server is never stormed.
package mysql
