package admin

import (
	"fmt"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// gapShownFor is how long the status mentions a gap once the archive has a restorable window again.
const gapShownFor = 24 * time.Hour

// ArchiveStatus describes the binary log archive. It comes from Raft, so it never waits for the store.
type ArchiveStatus struct {
	Summary  string `json:"summary" api:"public"`
	Timeline int    `json:"timeline"`
	// From and Until are the current timeline's restorable window. From is null while it has none.
	From  state.Stamp `json:"from"`
	Until state.Stamp `json:"until"`
	Stuck bool        `json:"stuck"`
	// Gap is the last one, while it is recent or the archive has had no window since.
	Gap *model.ArchiveGap `json:"gap" api:"public"`
	// Test is the last restore test that has ended.
	Test    *model.RestoreTest `json:"test" api:"public"`
	Notices []ArchiveNotice    `json:"notices" api:"always,public"`
}

// ArchiveNotice is something that an operator should know about the binary log archive.
type ArchiveNotice struct {
	Title string `json:"title" api:"public"`
	Text  string `json:"text" api:"status"`
}

// NewArchiveStatus returns the status of the binary log archive, or nil if no node has backup.archive_binlogs.
func NewArchiveStatus(cluster model.ConsensusState, now time.Time) *ArchiveStatus {
	report, enabled := cluster.BinlogArchive()
	if !enabled {
		return nil
	}

	s := &ArchiveStatus{Timeline: report.Timeline, From: report.From, Until: report.Until, Stuck: cluster.ArchiveStuck(now), Test: cluster.Backups.Test}
	if gap := report.Gap; gap != nil && (s.From.IsZero() || now.Sub(gap.Time.Time) < gapShownFor) {
		s.Gap = gap
	}
	s.Summary = "binary logs: " + s.describeWindow(now) + "; " + s.describeTest(cluster, now)

	add := func(title, text string) {
		if text != "" {
			s.Notices = append(s.Notices, ArchiveNotice{title, text})
		}
	}
	if problem := whyNotArchiving(cluster, report); s.Stuck && problem == "" {
		add("STUCK", "the primary does not report on the archive. Fix: restore the primary and its sidecar")
	} else if s.Stuck {
		add("STUCK", problem)
	} else {
		add("delayed", problem)
	}
	if s.Gap != nil {
		add("GAP", fmt.Sprintf("at %s UTC: %s. Fix: run `resilver backup list` to see what can be restored",
			s.Gap.Time.UTC().Format(time.DateTime), s.Gap.Reason))
	}
	if s.TestFailed() {
		add("RESTORE TEST FAILED", fmt.Sprintf("on %s: %s. Fix: see `resilver history %s`; after a fix, run `resilver backup test --follow` on a replica",
			s.Test.Node, s.Test.Reason, quote.Shell(s.Test.ID)))
	}
	if cluster.RunningRestoreTest() == nil {
		add("not tested", cluster.RestoreTestBlockers())
	}
	add("warning", report.Caveat)
	return s
}

func whyNotArchiving(cluster model.ConsensusState, report model.BinlogArchive) string {
	if primary := cluster.Primary; primary != nil && cluster.Backups.Archivers[primary.Node].IsZero() {
		return "backup.archive_binlogs is off on the primary " + primary.Node + ". Fix: set it on every data node, and run `systemctl reload resilver`"
	}
	return report.Problem
}

func (s *ArchiveStatus) describeWindow(now time.Time) string {
	switch {
	case s.Until.IsZero():
		return "nothing is archived yet"
	case s.From.IsZero():
		return fmt.Sprintf("timeline %d is not restorable until it has a backup, and the archive has caught up with that", s.Timeline)
	}
	// Only whole seconds can be targets.
	from := s.From.Add(time.Second - 1).Truncate(time.Second)
	return fmt.Sprintf("restorable from %s to %s UTC (%s ago)", from.Format(time.DateTime), s.Until.Format(time.DateTime), ageText(s.Until, now))
}

func (s *ArchiveStatus) describeTest(cluster model.ConsensusState, now time.Time) string {
	switch running := cluster.RunningRestoreTest(); {
	case running != nil:
		return running.Node + " is running a restore test"
	case s.Test == nil, s.Test.Outcome == model.Passed && (s.From.IsZero() || s.Test.Until.Before(s.From.Time)):
		return "not tested" // a test of an earlier window says nothing about this one
	}
	return fmt.Sprintf("the last restore test %s %s ago", s.Test.Outcome, ageText(s.Test.Time, now))
}

func ageText(t state.Stamp, now time.Time) string {
	return state.FormatDuration(max(0, now.Sub(t.Time)).Round(time.Second))
}

// IsStuck reports whether the archive has not advanced for too long. s may be nil.
func (s *ArchiveStatus) IsStuck() bool { return s != nil && s.Stuck }

// HasOpenGap reports whether the archive has had no restorable window since its last gap. s may be nil.
func (s *ArchiveStatus) HasOpenGap() bool { return s != nil && s.Gap != nil && s.From.IsZero() }

// TestFailed reports whether the last restore test has failed. s may be nil.
func (s *ArchiveStatus) TestFailed() bool {
	return s != nil && s.Test != nil && s.Test.Outcome == model.Failed
}
