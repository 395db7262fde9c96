package archiver

import (
	"fmt"
	"time"

	"resilver/healing/backup"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
)

// maxClockSkew is how far the archive's end may be ahead of the primary's clock.
const maxClockSkew = 10 * time.Minute

// timelineEnd says why a timeline cannot continue. The zero value means that it can.
type timelineEnd struct {
	reason string
	isGap  bool // no operator has asked for it
}

func gap(format string, args ...any) timelineEnd {
	return timelineEnd{reason: fmt.Sprintf(format, args...), isGap: true}
}

// historyOf identifies the last restore and the last `resilver accept`. A restore clears the latter.
func historyOf(cluster model.ConsensusState) (history string) {
	if cluster.Restore != nil {
		history = "restore " + cluster.Restore.ID
	}
	if cluster.Accepted != nil {
		history += fmt.Sprintf(" accept %s at %s", cluster.Accepted.Node, cluster.Accepted.At)
	}
	return history
}

// checkContinuity returns why the primary cannot continue the timeline, which may be nil. newest is its latest sample.
func checkContinuity(t *backup.Timeline, cluster model.ConsensusState, self state.Observation, newest sample) timelineEnd {
	recorded := 0
	if report := cluster.Backups.Archive; report != nil {
		recorded = report.Timeline
	}

	switch {
	case t == nil && recorded == 0:
		return timelineEnd{reason: "archiving began"}
	case t == nil || t.Number < recorded:
		return gap("timeline %d is not in backup.store on %s; all nodes must share the store", recorded, cluster.Primary.Node)
	case t.History != historyOf(cluster) && cluster.Accepted != nil:
		return timelineEnd{reason: "an operator accepted " + cluster.Accepted.Node + " as the source of truth"}
	case t.History != historyOf(cluster):
		return timelineEnd{reason: "the cluster was restored"}
	case t.Damage != nil:
		return gap("%v", t.Damage)
	case t.Last.Until.After(newest.until.Add(maxClockSkew)):
		return gap("the clock of %s is behind the archive, which ends at %s", cluster.Primary.Node, t.Last.Until)
	}

	// A later backup would have the rows of a deleted domain, without listing it.
	if absent := t.Last.After.Subtract(t.Last.After.InDomainsOf(newest.executed)); !absent.IsEmpty() {
		return gap("the primary %s lacks GTID domains of the archive (%s)", cluster.Primary.Node, absent)
	}
	replicated, _ := gtidset.Parse(self.Replicated)
	history := gtidset.History{Logged: newest.executed, Replicated: replicated, ServerID: self.ServerID}
	if lost := t.Last.After.Position().Errant(0, history); !lost.IsEmpty() {
		return gap("the primary %s lacks archived transactions (%s)", cluster.Primary.Node, lost)
	}
	return timelineEnd{}
}

// checkCheckpoint returns why the timeline cannot continue if the primary's logs have lost what it has archived from them.
// That follows a reset, or a power failure with sync_binlog=0. GTIDs cannot show it once the server has used them again.
func checkCheckpoint(t *backup.Timeline, record *state.PrimaryRecord, logs binlog.Logs) (timelineEnd, error) {
	checkpoint := t.Last.Checkpoint
	if checkpoint == nil || checkpoint.Node != record.Node || !checkpoint.PrimarySince.Equal(record.Since.Time) {
		return timelineEnd{}, nil
	}

	matches, purged, err := logs.Matches(checkpoint.Transaction)
	if err != nil || matches || purged {
		return timelineEnd{}, err
	}
	return gap("the binary logs of %s were reset or truncated after %s was archived", record.Node, checkpoint.Transaction.GTID), nil
}
