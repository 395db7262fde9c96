// Package backup saves a datadir into a store, finds and unpacks backups, and deletes expired ones. It needs neither a
// server nor a cluster. Of healing, it may import only node.
//
// Several clusters may share a store. Each backup is a directory in it, which stock tools open:
//
//	ID/data.tar.zst[.age]  manifest.json and data/
//	ID/manifest.json       written last and deleted first; a backup without it does not exist
//	ID/hold-*.json         keeps the backup from expiring
//	ID/finding-*.json      says why the backup cannot be relied on
//	ID/upload-*.json       names the cluster that is writing the backup
//	ID/expire-*.json       names the cluster that is deleting the backup
//
// The binary log archive consists of timelines, each in a directory binlogs-CLUSTER_ID-NUMBER:
//
//	timeline.json                 where the timeline begins; the segments can stand in for it
//	NUMBER-RANDOM.binlog.zst[.age] the transactions of a segment, as a binary log
//	NUMBER.json                   describes them, and is written last; only one writer can create it
//	hold-*.json                   keeps the segments from expiring
//	finding-*.json                says why a segment cannot be relied on
//
// Where to start:
//   - manifest.go, find.go, listing.go: what a backup is, and how it is listed; memory.go keeps that cheap
//   - save.go, unpack.go: the two directions of the data
//   - expire.go, hold.go, marker.go: retention
//   - catalog.go, finding.go, restorable.go: what can be restored; restoretest.go checks that
//   - timeline.go, segment.go: the binary log archive, which package archiver writes; timeline_*.go list, load, search and
//     expire it
//   - recovery_plan.go, recovery_point.go, recovery.go: a point-in-time restore
package backup
