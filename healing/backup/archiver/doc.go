// Package archiver writes the binary log archive, whose format package backup defines. It only reads from mysqld, apart
// from rotating a damaged log, and holds no lease. So it never delays a commit, a failover or a rebuild.
//
// The primary notes its GTID set every second. Once per interval it picks the newest such sample that a lossless failover
// cannot discard, and stores the transactions up to there as the next segment. All state is in the store, so the next
// primary simply continues. Two writers cannot fork a timeline, because only one can create each segment.
//
// If the primary's logs lack the next transactions, it asks the replicas through Raft. If none has them either, or if the
// archive has transactions that the primary lacks, it starts a new timeline and asks for a backup.
//
// Where to start:
//   - archiver.go: the loop, and the replica's part
//   - primary.go: one round on the primary
//   - continuity.go: whether a timeline can continue
//   - samples.go, durable.go: how far to archive, and the commit times
//   - collect.go: from the binary logs to a segment
//   - incident.go: writes that mysqld failed to log
package archiver
