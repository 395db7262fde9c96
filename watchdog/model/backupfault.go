package model

import (
	"slices"
	"strings"

	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// FaultKind says why a backup, or a segment of the binary log archive, cannot be relied on.
type FaultKind string

// The kinds of faults.
const (
	FaultDrift       FaultKind = "drift"        // its donor was later found to differ from the primary
	FaultTestFailed  FaultKind = "test-failed"  // a restore test could not start mysqld on it, or replay it
	FaultDamaged     FaultKind = "damaged"      // it does not match its checksum
	FaultHole        FaultKind = "hole"         // only of a segment: it follows a transaction that the archive lacks
	FaultOtherSeries FaultKind = "other-series" // no replica can use or upgrade its release series
	FaultCold        FaultKind = "cold-storage" // a rule of the bucket has moved it to a storage class such as Glacier
)

// BackupFault is one reason not to rely on a backup.
type BackupFault struct {
	Kind FaultKind `json:"kind" api:"public"`
	Text string    `json:"text" api:"status"` // to follow "backup ID: "
}

// BackupFaults is empty for a backup with nothing against it.
type BackupFaults []BackupFault

func (faults BackupFaults) String() string {
	var texts []string
	for _, f := range faults {
		texts = append(texts, f.Text)
	}
	return strings.Join(texts, "; ")
}

// Has reports whether one of the faults is of this kind.
func (faults BackupFaults) Has(kind FaultKind) bool {
	return slices.ContainsFunc(faults, func(f BackupFault) bool { return f.Kind == kind })
}

// BackupEvidence is what a running cluster knows against its backups, in addition to what their store says. The zero
// value knows nothing.
type BackupEvidence struct {
	ClusterID string
	// Drifts has the periods in which each donor may have had wrong rows.
	Drifts map[string][]Drift
	// Series lists the release series on which the cluster can restore, such as 1011. It is empty if they are unknown.
	Series []int
	// LastTest is the ID of the last restore test, which has written into the store what it found.
	LastTest string
}

// BackupEvidenceOf returns what the cluster knows against its backups.
//
// A restore runs on a replica. One of an earlier series than the primary's does not count, because a server
// cannot be relied on to replay the binary logs of a later series.
func BackupEvidenceOf(cluster ConsensusState, view state.View) BackupEvidence {
	e := BackupEvidence{ClusterID: cluster.ClusterID, Drifts: cluster.Backups.Drifts}
	if test := cluster.Backups.Test; test != nil {
		e.LastTest = test.ID
	}
	if cluster.Primary == nil {
		return e
	}

	ofPrimary := series.Of(view.Nodes[cluster.Primary.Node].Version)
	for _, name := range cluster.DataNodes() {
		if own := series.Of(view.Nodes[name].Version); name != cluster.Primary.Node && own != 0 && own >= ofPrimary {
			e.Series = append(e.Series, own)
		}
	}
	if len(e.Series) == 0 && ofPrimary != 0 {
		e.Series = []int{ofPrimary}
	}
	e.Series = slices.Compact(slices.Sorted(slices.Values(e.Series)))
	return e
}
