package admin

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// RestoreRequest asks for the whole cluster to go back to a backup, through this node.
type RestoreRequest struct {
	Backup   string   `json:"backup"`   // an ID, or a path in backup.dirs
	Override []string `json:"override"` // IDs of safety checks that may fail
	DryRun   bool     `json:"plan"`     // only return the plan
	// Target asks for a point-in-time restore, for which Backup may be empty. Confirmed takes its place to restore exactly
	// what an earlier plan with that backup has shown.
	Target    *model.RestoreTarget `json:"target,omitempty"`
	Confirmed *model.Replay        `json:"confirmed,omitempty"`
	LentIdentity
}

// RestorePlan describes what a restore does to the cluster.
type RestorePlan struct {
	Cluster string              `json:"cluster"`
	Backup  model.BackupSummary `json:"backup"`
	Node    string              `json:"node"`    // receives the backup, and becomes the primary
	Primary string              `json:"primary"` // the current one, which is fenced
	// Others are the nodes that are rebuilt afterwards. Unreachable lists those of them that are down now.
	Others      []string `json:"others" api:"always"`
	Unreachable []string `json:"unreachable" api:"always"`
	// Series is the release series that Node runs, such as "MariaDB 11.8". OnOtherSeries lists those of Others that cannot be
	// rebuilt until they run it too.
	Series        string   `json:"series,omitempty"`
	OnOtherSeries []string `json:"on_other_series,omitempty"`
	// UpgradesBackup means that the backup is of an earlier series.
	UpgradesBackup bool `json:"upgrades_backup,omitempty"`
	// OtherCluster means that another cluster made the backup. That may be a predecessor of the same name.
	OtherCluster bool `json:"other_cluster"`
	// Discards is how many transactions the primary has that the restored data lacks, or nil if that is unknown.
	Discards *int64 `json:"discards"`
	// AwaitsReplica means that writes resume only after the first of Others has been rebuilt.
	AwaitsReplica bool          `json:"awaits_replica"`
	Guards        []model.Guard `json:"guards" api:"always"`

	// ID and Token identify the operation and its rebuild lease, once it has started.
	ID    string `json:"id,omitempty"`
	Token uint64 `json:"token,omitempty"`
}

// Restore plans or starts the return of the whole cluster to a backup.
func (c *Client) Restore(ctx context.Context, r RestoreRequest) (out RestorePlan, err error) {
	if err := c.seal(ctx, &r.LentIdentity); err != nil {
		return out, err
	}
	err = c.post(ctx, "restore", r, &out)
	return out, err
}

// TestRestore starts a restore test. It returns once the node has been granted the cluster's rebuild lease.
func (c *Client) TestRestore(ctx context.Context, r RebuildRequest) (RebuildResponse, error) {
	if err := c.seal(ctx, &r.LentIdentity); err != nil {
		return RebuildResponse{}, err
	}
	return c.requestRebuild(ctx, "backup/test", r)
}

// NewRestorePlan returns what restoring the backup through the node self would do to the cluster. The caller adds
// the safety checks.
func NewRestorePlan(
	clusterName, self string, b model.BackupSummary, view state.View, cluster model.ConsensusState, maxReportAge time.Duration,
) RestorePlan {
	plan := RestorePlan{Cluster: clusterName, Node: self, Backup: b}
	plan.OtherCluster = b.Cluster != plan.Cluster || b.ClusterID != "" && b.ClusterID != cluster.ClusterID

	plan.Others = slices.DeleteFunc(cluster.DataNodes(), func(node string) bool { return node == plan.Node })
	own := series.Of(view.Nodes[self].Version)
	if own != 0 {
		plan.Series, plan.UpgradesBackup = series.Name(b.Flavor, own*100), series.Of(b.ServerVersion) < own
	}
	for _, name := range plan.Others {
		n := view.Nodes[name]
		if !n.Fresh(maxReportAge) || !n.Reachable {
			plan.Unreachable = append(plan.Unreachable, name)
		}
		if theirs := series.Of(n.Version); own != 0 && theirs != 0 && theirs != own {
			plan.OnOtherSeries = append(plan.OnOtherSeries, name)
		}
	}

	if primary := cluster.Primary; primary != nil {
		plan.Primary = primary.Node
		plan.AwaitsReplica = primary.CommitsNeedReplica()
		// MariaDB's sequence numbers count transactions only within one history, and a restore starts another.
		countable := b.ClusterID == cluster.ClusterID && (cluster.Restore == nil || b.Taken.After(cluster.Restore.At.Time))
		if executed := view.Nodes[primary.Node].Executed; executed != "" && countable {
			plan.Discards = new(state.CountBeyond(executed, b.Restored()))
		}
	}
	return plan
}
