package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func (a *app) leaseCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "lease",
		GroupID: "monitoring",
		Args:    cobra.NoArgs,
		Short:   "Show the rebuild lease and the Raft state, as this node sees them",
		RunE: func(c *cobra.Command, _ []string) error {
			return fetchAndPrint(a, c, "lease", func(l admin.Lease) { printLease(a.Stdout, l) })
		},
	}
}

// printLease prints the output of `resilver lease`: the Raft state, the holders of the rebuild and repair leases, the
// pauses, and an open circuit breaker.
func printLease(w io.Writer, view admin.Lease) {
	quorum := "yes"
	if !view.Quorum {
		quorum = "no: no node can rebuild"
	}
	rows := [][]string{
		{"cluster id", orDash(view.ClusterID)},
		{"quorum", quorum},
		{"leader", orDash(view.Leader)},
		{"voters", orDash(strings.Join(view.Voters, ", "))},
		{"applied", fmt.Sprint(view.Applied)},
		{"last token", fmt.Sprint(view.LastToken)},
	}

	lease := view.Lease
	switch {
	case lease != nil:
		rows = append(rows,
			[]string{"holder", lease.Holder},
			[]string{"donor", orDash(lease.Donor)},
			[]string{"token", fmt.Sprint(lease.Token)},
			[]string{"phase", string(lease.Phase)},
			[]string{"rebuild", lease.ID},
			[]string{"since", stampText(lease.Since)},
		)
	case !view.LeaseUnknownSince.IsZero():
		rows = append(rows, []string{"holder", unknownLeaseText(view.LeaseUnknownSince)})
	default:
		rows = append(rows, []string{"holder", "-"})
	}
	if view.RepairLease != nil {
		rows = append(rows, []string{"repair lease", repairLeaseText(view.RepairLease)})
	}
	printTable(w, rows)

	for _, pause := range view.Pauses {
		safeFprintf(w, "%s\n", pauseText(pause))
	}
	if view.Breaker.Open {
		safeFprintf(w, "breaker: OPEN since %s: %s\n", stampText(view.Breaker.Since), view.Breaker.Reason)
	}
}

// rebuildLeaseText describes which node holds the cluster's rebuild lease, and for which operation. It returns "" if
// this node knows of no holder but has no Raft leader, because it then cannot confirm that the lease is free.
func rebuildLeaseText(status admin.Status) string {
	lease := status.Lease
	switch {
	case lease == nil && !status.LeaseUnknownSince.IsZero():
		return unknownLeaseText(status.LeaseUnknownSince)
	case lease == nil && status.Leader != "":
		return "free"
	case lease == nil:
		return ""
	}

	kind := lease.Kind()
	operation := kind.Activity()
	if lease.Donor != "" {
		operation += " from " + lease.Donor
	}
	if kind != state.KindScanRepair && kind != state.KindRestart { // these clone nothing, and so have no phases
		operation += ", " + string(lease.Phase)
	}

	staleNote := ""
	if status.Leader == "" {
		staleNote = " (last known state)"
	}
	return fmt.Sprintf("%s %s, token %d%s", lease.Holder, operation, lease.Token, staleNote)
}

// repairLeaseText describes the repair lease, which a replica holds while it repairs rows that differ from the
// primary's. It names the holder and the lease's token.
func repairLeaseText(l *model.LeaseInfo) string {
	return fmt.Sprintf("%s repairs rows, token %d", l.Holder, l.Token)
}

// unknownLeaseText says that this node does not know who holds the rebuild lease. The last lease that it knew of has
// expired at expiredAt, and it has no newer information.
func unknownLeaseText(expiredAt state.Stamp) string {
	return "unknown since " + expiredAt.String() + ", when the last known lease expired"
}
