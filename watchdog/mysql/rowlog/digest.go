package rowlog

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
)

// InsertDigest returns a digest of the first insert event of the MariaDB transaction with the given GTID, as
// "layout:hash". The layout is the event's column count, column bitmap and size, and the hash covers its rows. The
// digest is empty if the transaction has no uncompressed insert. Other events are not used, because a replica may log
// them differently from its source. found reports whether the log at path has the GTID. An encrypted log is read
// through server; see [Open].
func InsertDigest(ctx context.Context, server Server, path, gtid string) (digest string, found bool, err error) {
	err = readFile(ctx, server, path, 0, func(e event) error {
		const columnsAt, maxColumns = 8, 250 // after the table id and flags; more columns take a longer count
		switch {
		case e.kind == MariaDBGTIDEvent && !found:
			found = gtidOf(e) == gtid
			return nil
		case !found:
			return nil
		case e.kind == writeRowsV1 && len(e.body) > columnsAt && e.body[columnsAt] <= maxColumns:
			rowsAt := min(len(e.body), columnsAt+1+(int(e.body[columnsAt])+7)/8)
			digest = fmt.Sprintf("%x/%d:%x", e.body[columnsAt:rowsAt], len(e.body), sha256.Sum256(e.body[rowsAt:]))
		}
		return errDone
	}, MariaDBGTIDEvent, writeRowsV1)
	return digest, found, err
}

// DigestsDiffer reports whether two results of InsertDigest prove that their transactions differ: they have the same
// layout, but different hashes. Different layouts prove nothing, because the servers may differ in binlog_row_image or
// event size.
func DigestsDiffer(a, b string) bool {
	layoutA, hashA, _ := strings.Cut(a, ":")
	layoutB, hashB, _ := strings.Cut(b, ":")
	return layoutA == layoutB && hashA != hashB
}
