package cli

import (
	"fmt"
	"io"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// printScanSummary says since when the rows of each replica are known to be the primary's, and what of
// this node's cannot be. It is the last that status says: nobody has to act on it at once.
func printScanSummary(w io.Writer, nodes []admin.NodeStatus) {
	var proven, not []string
	var here *admin.NodeStatus
	for i, n := range nodes {
		if n.Rows != nil {
			here = &nodes[i]
		}
		switch {
		case n.Role == state.RolePrimary:
		case n.RowsVerifiedAt.IsZero():
			if n.Role == state.RoleReplica {
				not = append(not, n.Name+" pending")
			}
		case n.Rows != nil && n.Rows.Oldest != "":
			proven = append(proven, fmt.Sprintf("%s at %s (oldest table: %s)", n.Name, n.RowsVerifiedAt, n.Rows.Oldest))
		default:
			proven = append(proven, n.Name+" at "+n.RowsVerifiedAt.String())
		}
	}
	if len(proven) == 0 && here == nil { // nobody compares, or sidecars of an older release
		return
	}
	proven = append(proven, not...)
	if len(proven) > 0 { // none is known to be a replica while the primary is away
		safeFprintf(w, "rows last verified by checksum: %s\n", strings.Join(proven, ", "))
	}
	if here != nil {
		printLocalScanProblems(w, here.Name, here.Rows)
	}
}

// printLocalScanProblems is what an operator may want to mend of the comparison on this node.
func printLocalScanProblems(w io.Writer, node string, r *admin.RowsStatus) {
	if r.Overdue {
		safeFprintf(w, "%s: the scan of %s is overdue (scan.every)\n  Fix: run `resilver scan --status` on %[1]s to see why\n", node, r.Oldest)
	}
	if r.SkippedCount == 0 {
		return
	}
	const some = 3
	var names []string
	for _, o := range r.Skipped[:min(len(r.Skipped), some)] {
		names = append(names, o.Table)
	}
	if r.SkippedCount > some {
		names = append(names, "…")
	}
	safeFprintf(w, "%s: tables excluded from scans: %d (%s); `resilver scan --status` on %[1]s says why\n", node, r.SkippedCount, strings.Join(names, ", "))
}
