package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// printScanSummary prints when each replica's rows were last verified by checksum, and the problems of this node's
// scan. It comes last in the status, because none of this is urgent.
func printScanSummary(w io.Writer, nodes []admin.NodeStatus) {
	var verified, pending []string
	var local *admin.NodeStatus // the sidecar reports the scan's details (Rows) only for its own node
	for i, node := range nodes {
		if node.Rows != nil {
			local = &nodes[i]
		}
		if node.Role == state.RolePrimary {
			continue
		}

		switch {
		case node.RowsVerifiedAt.IsZero():
			if node.Role == state.RoleReplica {
				pending = append(pending, node.Name+" pending")
			}
		case node.Rows != nil && node.Rows.Oldest != "":
			verified = append(verified, fmt.Sprintf("%s at %s (oldest table: %s)", node.Name, node.RowsVerifiedAt, node.Rows.Oldest))
		default:
			verified = append(verified, node.Name+" at "+node.RowsVerifiedAt.String())
		}
	}
	if len(verified) == 0 && local == nil { // scans are disabled
		return
	}

	replicas := slices.Concat(verified, pending)
	if len(replicas) > 0 { // while the primary is down, no node is known to be a replica
		safeFprintf(w, "rows last verified by checksum: %s\n", strings.Join(replicas, ", "))
	}
	if local != nil {
		printLocalScanProblems(w, local.Name, local.Rows)
	}
}

// printLocalScanProblems prints the problems of the scan that compares this node's rows with the primary's: a table
// whose comparison is overdue, and the tables that the scan excludes.
func printLocalScanProblems(w io.Writer, node string, scan *admin.RowsStatus) {
	if scan.Overdue {
		safeFprintf(w, "%s: the scan of %s is overdue (scan.every)\n  Fix: run `resilver scan --status` on %[1]s to see why\n",
			node, scan.Oldest)
	}
	if scan.SkippedCount == 0 {
		return
	}

	const maxNames = 3
	var names []string
	for _, skipped := range scan.Skipped[:min(len(scan.Skipped), maxNames)] {
		names = append(names, skipped.Table)
	}
	if scan.SkippedCount > maxNames {
		names = append(names, "…")
	}
	safeFprintf(w, "%s: tables excluded from scans: %d (%s); `resilver scan --status` on %[1]s says why\n",
		node, scan.SkippedCount, strings.Join(names, ", "))
}
