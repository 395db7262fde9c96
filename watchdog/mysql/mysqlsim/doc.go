// Package mysqlsim is a simulated mysqld that plays MySQL 9.7 or MariaDB 10.11. It speaks the text protocol on a Unix
// socket and a TCP port, replicates from another simulated server, and stores its durable state in a datadir. The
// contract test runs the same scenarios against it and against both real engines.
//
// It has two tables, one unnamed replication channel with GTIDs, no TLS, and only mysql_native_password on the wire. It
// reports whatever else it is asked for through [Hooks.Unknown].
//
// # Locking
//
// Server.mu guards everything, and every unexported method expects it to be held unless it says otherwise. Only
// Server.unlocked and Server.waitUntil release it, so the state can change only across those calls. Both end the calling
// goroutine once the server is dead, as SIGKILL would.
//
// # Files
//
//   - server.go, startup.go, options.go: the life of a server; disk.go: file I/O
//   - wire.go, session.go, parser.go, statement.go: from a packet to a statement
//   - variables.go, variable_table.go, set.go, show.go, tables.go: settings and status
//   - database.go, accounts.go, events.go: what the storage engine holds; transaction.go, locks.go, commit.go: changing it
//   - binlog.go, gtid.go, semisync.go, dump.go: the source's side of replication
//   - channel.go, channel_statements.go, channel_status.go, filters.go, receiver.go, applier.go: the replica's side
//   - clone.go: copying a datadir
//   - catalog.go: session.catalogTable and catalogShow answer what the files above lack
//   - dml.go: session.dataStatement runs the remaining statements. It changes rows inside session.write, with
//     session.lockRow and session.change, and reads them with session.rows.
package mysqlsim
