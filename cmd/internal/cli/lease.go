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
		Use: "lease", GroupID: "look", Args: cobra.NoArgs,
		Short: "Show the rebuild lease and the Raft state, as this node sees them",
		RunE: func(c *cobra.Command, _ []string) error {
			return fetchAndPrint(a, c, "lease", func(l admin.Lease) { printLease(a.Stdout, l) })
		},
	}
}

func printLease(w io.Writer, l admin.Lease) {
	quorum := "yes"
	if !l.Quorum {
		quorum = "no: no node can rebuild"
	}
	rows := [][]string{
		{"cluster id", orDash(l.ClusterID)}, {"quorum", quorum}, {"leader", orDash(l.Leader)},
		{"voters", orDash(strings.Join(l.Voters, ", "))}, {"applied", fmt.Sprint(l.Applied)}, {"last token", fmt.Sprint(l.LastToken)},
	}
	if h := l.Lease; h != nil {
		rows = append(rows, []string{"holder", h.Holder}, []string{"donor", orDash(h.Donor)}, []string{"token", fmt.Sprint(h.Token)},
			[]string{"phase", string(h.Phase)}, []string{"rebuild", h.ID}, []string{"since", stampText(h.Since)})
	} else if !l.LeaseUnknownSince.IsZero() {
		rows = append(rows, []string{"holder", unknownLeaseText(l.LeaseUnknownSince)})
	} else {
		rows = append(rows, []string{"holder", "-"})
	}
	if l.RepairLease != nil {
		rows = append(rows, []string{"repair lease", repairLeaseText(l.RepairLease)})
	}
	printTable(w, rows)
	for _, p := range l.Pauses {
		safeFprintf(w, "%s\n", pauseText(p))
	}
	if l.Breaker.Open {
		safeFprintf(w, "breaker: OPEN since %s: %s\n", stampText(l.Breaker.Since), l.Breaker.Reason)
	}
}

// rebuildLeaseText is who has the lease, and for what; empty where no leader says it.
func rebuildLeaseText(s admin.Status) string {
	l := s.Lease
	switch {
	case l == nil && !s.LeaseUnknownSince.IsZero():
		return unknownLeaseText(s.LeaseUnknownSince)
	case l == nil && s.Leader != "":
		return "free"
	case l == nil:
		return ""
	}
	what := "rebuilds"
	switch l.Trigger {
	case state.TriggerDrill, state.TriggerBackup:
		what = "runs a " + l.Trigger
	case state.TriggerRollback:
		what = "restores its old datadir"
	case state.TriggerRestart:
		what = "restarts its mysqld"
	case state.TriggerScan:
		what = "repairs rows from " + l.Donor
	}
	if l.Trigger != state.TriggerScan && l.Trigger != state.TriggerRestart { // which copy nothing
		if l.Donor != "" {
			what += " from " + l.Donor
		}
		what += ", " + string(l.Phase)
	}
	heard := ""
	if s.Leader == "" {
		heard = " (last known state)"
	}
	return fmt.Sprintf("%s %s, token %d%s", l.Holder, what, l.Token, heard)
}

func repairLeaseText(l *model.LeaseInfo) string {
	return fmt.Sprintf("%s repairs rows, token %d", l.Holder, l.Token)
}

// unknownLeaseText stands for a lease that must have expired, where nothing is known of
// what came after it.
func unknownLeaseText(since state.Stamp) string {
	return "unknown since " + since.String() + ", when the last known lease expired"
}
