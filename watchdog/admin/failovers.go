package admin

import (
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// recentFailoverAge is how long status shows the last failover if there is nothing to acknowledge.
const recentFailoverAge = 24 * time.Hour

// RecentFailover is a failover that status shows.
type RecentFailover struct {
	ID                   string      `json:"id" api:"public"` // in the history
	To                   string      `json:"to" api:"public"`
	Time                 state.Stamp `json:"time"` // when To became writable
	WriteDowntimeSeconds float64     `json:"write_downtime_seconds"`
	model.FailoverSummary
	NeedsAck bool   `json:"needs_ack"`
	Fix      string `json:"fix" api:"always,public"`
}

// AckDataLossResponse lists the failovers whose data loss was acknowledged.
type AckDataLossResponse struct {
	Failovers []model.Record `json:"failovers" api:"always"`
}

// recentFailovers returns the failovers that `resilver status` shows. The last failover is shown while it is younger
// than recentFailoverAge. A failover that lost data, or may have, is shown until an operator acknowledges the loss.
func recentFailovers(consensus model.ConsensusState, now time.Time) []RecentFailover {
	var out []RecentFailover
	for i, s := range consensus.Failovers {
		recent := i == 0 && now.Sub(s.Failover.WritableAt.Time) < recentFailoverAge
		if !recent && !s.Failover.NeedsAck() {
			continue
		}

		record := model.FailoverRecord(s)
		shown := RecentFailover{
			ID:                   record.ID,
			To:                   s.To,
			Time:                 record.Ended,
			WriteDowntimeSeconds: *record.OutageSeconds,
			FailoverSummary:      *record.Failover,
			NeedsAck:             s.Failover.NeedsAck(),
		}
		if shown.NeedsAck {
			shown.Fix = recoveryStep(s, consensus) + "; then run `resilver ack --data-loss` on any node (steps: docs/after-failover.md)"
		}
		out = append(out, shown)
	}
	return out
}

// recoveryStep returns advice on how to recover the transactions that were lost in the failover that change describes.
// They exist only on the former primary, change.From. The advice depends on whether that node was removed or has come
// back, and on whether a rebuild has since archived or discarded the transactions.
func recoveryStep(change state.RoleChange, consensus model.ConsensusState) string {
	const checkApplication = "check the application's last writes before the failover"

	if len(consensus.Members) > 0 && !slices.Contains(consensus.Members, change.From) {
		return checkApplication // the node was removed
	}

	// Only the former primary's first rebuild after the failover can have archived the lost transactions.
	for _, r := range slices.Backward(consensus.History) {
		if r.Node != change.From || r.Started.Before(change.Failover.LastAliveAt.Time) {
			continue
		}
		if r.Archive != nil {
			return fmt.Sprintf("review the archived transactions in %s on %s, and replay them on the primary", r.Archive.Path, change.From)
		}
		if r.Kind().ReplacesData() && r.Outcome == model.Healed {
			return checkApplication
		}
	}

	switch missing := change.Failover.Missing; {
	case !missing.Compared && change.Failover.PromotedGTIDs == "": // the lost transactions will never be counted
		return checkApplication + ", and " + change.From + " for errant transactions"
	case !missing.Compared:
		return fmt.Sprintf("bring %s back with its datadir to recover the transactions (if that is gone or it has already rejoined, %s)", change.From, checkApplication)
	case missing.Transactions == 0:
		return checkApplication
	}
	return fmt.Sprintf("run `resilver rejoin` on %s to move them into an archive, review it, and replay it on the primary", change.From)
}
