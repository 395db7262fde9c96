// Package liveness finds out whether clients can commit on a mysqld that still answers its sidecar. It only reports
// conditions: package role decides whether the primary is replaced. It writes nothing to the database.
//
// [CommitMonitor] runs beside every server. While the server's GTIDs advance, commits evidently complete, and it does
// nothing. Otherwise it looks for sessions that are stuck in a commit (commits.go), and tests whether the file systems
// complete a write and an fsync (disk.go).
//
// [PrimaryProbe] runs beside every replica, and logs in at the primary's SQL port with the replication account
// (sqlport.go). That shows whether the port is reachable, and whether a primary without a lease has been fenced.
package liveness
