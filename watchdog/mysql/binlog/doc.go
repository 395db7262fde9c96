// Package binlog lists the transactions in binary and relay log files, for a server that is down and cannot be
// queried. It parses the files itself because, in tests, mariadb-binlog exits 0 at a corrupt event and skips the
// rest, and mysqlbinlog treats a corrupt length as the end of the file. Package rowlog reads the row changes.
//
// An encrypted binary log is read through the running server; see [Logs.Through].
//
// An unreadable, corrupt or missing file is an error, never an empty set. The only damage tolerated is what a crash
// leaves: a partial event at the very end of the last file, or of an older MariaDB binary log if the next log shows
// that crash recovery rolled that transaction back.
//
// The package modifies no log and compares no GTID sets. It may import only watchdog and config packages.
package binlog
