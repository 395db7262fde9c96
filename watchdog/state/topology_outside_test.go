package state

import (
	"cmp"
	"strings"
	"testing"
	"time"
)

// TestReplicaLeftOnTheFormerPrimaryIsReported covers one that otherwise looks healthy.
func TestReplicaLeftOnTheFormerPrimaryIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		happens func(v View)
		want    string
	}{
		"healthy":                {func(View) {}, ""},
		"below another replica":  {func(v View) { attachTo(v, "db2", "db3") }, ""},
		"below a former primary": {func(v View) { attachTo(v, "db2", "db3"); restartWritable(v, "db3") }, "it replicates from db3, but the primary is db1"},
		"the primary is dead":    {func(v View) { attachTo(v, "db2", "db3"); restartWritable(v, "db3"); markDead(v, "db1") }, ""},
		"its source is elsewhere": {func(v View) {
			change(v, "db2", func(n *NodeView) { n.SourceUUID, n.SourceAddress = "uuid-x", "10.0.9.9:3306" })
		}, ""},
	} {
		v := clusterWithRecord()
		c.happens(v)
		d, _ := assess(Memory{}, Inputs{Current: replicaObservation(), View: v, Cluster: ClusterRecord{Quorum: true}, Limits: Limits{MaxReportAge: time.Minute}}, now)
		if d.Detail != cmp.Or(c.want, "both replication threads are running") || c.want != "" && !strings.Contains(d.Hint, "`resilver rejoin` on db2 to archive any errant transactions and replicate from db1") {
			t.Errorf("%s: %q -> %q", name, d.Detail, d.Hint)
		}
	}
}
