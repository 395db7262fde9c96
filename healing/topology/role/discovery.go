package role

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// primaryProbeTTL is how long Discovery reuses the result of a probe. The Raft leader calls
// NextPrimary continuously.
const primaryProbeTTL = 5 * time.Second

// Discovery finds a primary that resilver did not promote: the cluster's first one, or one that an
// operator or another tool promoted.
type Discovery struct {
	View         func() state.View
	MaxReportAge time.Duration
	// HandOver is set on an arbiter, and passes the Raft leadership to a data node. An arbiter need not have access to
	// the SQL ports, so a failed probe proves nothing there.
	HandOver func()

	mu        sync.Mutex
	address   string // of the last probe
	probedAt  time.Time
	responded bool
}

// NextPrimary returns the primary record that the Raft leader should commit, or nil to keep the current one.
//
// [state.NextPrimary] infers the primary from gossip. An unreachable sidecar does not prove that its mysqld is down.
// So unless the replicas have already moved to the new primary, the old primary's mysqld is probed directly. If it
// responds, it keeps its role.
func (d *Discovery) NextPrimary(members []string) *state.PrimaryRecord {
	view := d.View()
	next := state.NextPrimary(view, members, d.MaxReportAge)

	address := view.PrimaryAddressToProbe(next, d.MaxReportAge)
	if address == "" {
		return next
	}
	if d.responds(address) {
		return nil
	}
	if d.HandOver != nil {
		d.HandOver() // a failed probe proves nothing on an arbiter, so let a data node lead Raft and decide
		return nil
	}

	// The probe may have taken seconds, so the first view is outdated.
	return state.NextPrimary(d.View(), members, d.MaxReportAge)
}

// responds reports whether a mysqld answers at the address, even if only with an error.
func (d *Discovery) responds(address string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.address == address && time.Since(d.probedAt) < primaryProbeTTL {
		return d.responded
	}

	d.responded = mysql.ProbeTCP(context.Background(), address) == nil
	d.address = address
	d.probedAt = time.Now()
	return d.responded
}
