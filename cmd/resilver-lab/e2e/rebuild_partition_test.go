//go:build proof

package e2e

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// partitionCase is a network partition during a rebuild of db2, whose first donor is db3.
type partitionCase struct {
	name          string
	point         string // where the sidecar waits for the partition; empty: during the transfer
	lasts         time.Duration
	partition     func(ctx context.Context, c *lab.Cluster) error
	checkRebuilds func(t *testing.T, c *lab.Cluster, all []model.Record) // gets the records newest first
}

func isolateRecipient(ctx context.Context, c *lab.Cluster) error { return c.Isolate(ctx, c.Node(2)) }

// partitionCases are divided between the engines, because the sidecars handle partitions the same way on both.
var partitionCases = map[string][]partitionCase{
	lab.MySQL: {
		{"RecipientInVerify", "verify.begin", 30 * time.Second, isolateRecipient, requireHealedByFirstClone},
		{"RecipientInStage", "", 20 * time.Second, isolateRecipient, func(t *testing.T, _ *lab.Cluster, all []model.Record) {
			if r := all[len(all)-1]; r.Outcome != model.Healed && (r.Outcome != model.Cancelled || !r.NotAttempted || r.DonorFault != "") {
				t.Errorf("the copy that was cut off ended as %s, charged %t, by the donor's fault %q: %s", r.Outcome, !r.NotAttempted, r.DonorFault, r.Error)
			}
		}},
		{"Leader", "", 20 * time.Second, func(ctx context.Context, c *lab.Cluster) error {
			s, err := c.Node(2).Status(ctx)
			if err != nil {
				return err
			}
			i := slices.IndexFunc(c.Nodes, func(n *lab.Node) bool { return n.Name == s.Leader })
			if i < 0 {
				return fmt.Errorf("no node leads: %q", s.Leader)
			}
			return c.Isolate(ctx, c.Nodes[i])
		}, nil},
	},
	lab.MariaDB: {
		// The finished copy outlasts the lease and the wait for the primary.
		{"RecipientAtStop", "stop.begin", 40 * time.Second, isolateRecipient, requireHealedByFirstClone},
		{"OneWay", "", 20 * time.Second, func(ctx context.Context, c *lab.Cluster) error { return c.PartitionOneWay(ctx, c.Node(3), c.Node(2)) }, nil},
		{"DonorForGood", "", 0, func(ctx context.Context, c *lab.Cluster) error { return c.Isolate(ctx, c.Node(3)) }, func(t *testing.T, c *lab.Cluster, all []model.Record) {
			first, last := all[len(all)-1], all[0]
			if len(all) != 2 || first.DonorFault == "" || last.Donor != "db1" || last.Started.Sub(first.Started.Time) > 45*time.Second { // lease.ttl, and the time to notice
				t.Errorf("the dead donor was given up after %s, for %q; then the copy came from %s", last.Started.Sub(first.Started.Time), first.DonorFault, last.Donor)
			}
			must(t, c.RestoreNetwork(t.Context()))
		}},
	},
}

// requireHealedByFirstClone checks that the first rebuild healed the replica with a single clone.
func requireHealedByFirstClone(t *testing.T, _ *lab.Cluster, all []model.Record) {
	if len(all) != 1 {
		t.Errorf("there were %d rebuilds, want one: %+v", len(all), all)
	}
}

// TestPartitionDuringRebuild partitions the network for longer than any timeout. Whichever node is isolated, the
// replica must heal unattended, and no node may be blocked from healing afterwards.
func TestPartitionDuringRebuild(t *testing.T) { onEngines(t, partitionDuringRebuild) }

func partitionDuringRebuild(t *testing.T, engine string) {
	// A primary sends a replica nothing while it still writes to its old connection: up to
	// 12 s after a cut of 40 s, until TCP tries again. That must not count as a stall.
	set := map[string]string{"lease.ttl": "10s", "verify.stall": "25s", "policy.cooldown": "1s", "donor.max_rate": "8MiB", "rebuild.stall_timeout": "60s"}
	c := upOnHosts(t, engine, maps.Clone(set))
	stopLoad := startLoad(t, c)
	n, before := c.Node(2), 0
	for _, cut := range partitionCases[engine] {
		if !t.Run(cut.name, func(t *testing.T) {
			gate := filepath.Join(t.TempDir(), "go-on")
			if cut.point == "" {
				restartSidecar(t, c, n)
			} else {
				restartWithFailpoint(t, n, cut.point+"=wait:"+gate)
				awaitMembership(t, c)
			}
			injectFault(t, c, n, "row-missing")
			if cut.point != "" {
				awaitGateReached(t, gate)
			} else {
				awaitCloneProgress(t, n)
			}
			must(t, cut.partition(t.Context(), c))
			must(t, os.WriteFile(gate, nil, 0o644))
			if cut.lasts > 0 {
				time.Sleep(cut.lasts)
				must(t, c.RestoreNetwork(t.Context()))
			}
			all := awaitHealedUnattended(t, n, before)
			if cut.checkRebuilds != nil {
				cut.checkRebuilds(t, c, all)
			}
			before += len(all)
			awaitBreaker(t, n, false, 10*time.Second)
			awaitMembership(t, c)
		}) {
			return
		}
	}
	stopLoad()
	requireEqualData(t, c)
	requireNoOverlappingRebuilds(t, n)
}

// awaitCloneProgress waits until part of a clone has arrived.
func awaitCloneProgress(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to be copying", func(ctx context.Context) (bool, string) {
		self, err := n.OwnStatus(ctx)
		if err != nil {
			return false, err.Error()
		}
		return self.Rebuild != nil && self.Rebuild.Step == state.StepStage && self.Rebuild.Bytes > 1<<20, fmt.Sprintf("%+v", self.Rebuild)
	}))
}

// awaitHealedUnattended waits until a node has healed, and returns its new rebuilds, newest first. None of them may
// have failed.
func awaitHealedUnattended(t *testing.T, n *lab.Node, before int) []model.Record {
	t.Helper()
	var all []model.Record
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, n.Name+" to be healed", func(ctx context.Context) (bool, string) {
		rs, err := endedRebuilds(ctx, n, n.Name)
		if err != nil || len(rs) <= before {
			return false, fmt.Sprintf("%d ended, %v; %s", len(rs), err, describeNode(ctx, n))
		}
		all = rs[:len(rs)-before]
		return all[0].Outcome == model.Healed, fmt.Sprintf("%s: %s; %s", all[0].Outcome, all[0].Error, describeNode(ctx, n))
	}))
	for _, r := range all {
		t.Logf("%s from %s, %.1f s: %s", r.Outcome, r.Donor, r.Ended.Sub(r.Started.Time).Seconds(), r.Error)
		if r.Outcome != model.Healed && r.Outcome != model.Cancelled {
			t.Errorf("a rebuild ended as %s", r.Outcome)
		}
	}
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	awaitHealthyStatus(t, n)
	return all
}

// requireNoOverlappingRebuilds checks that each rebuild began after the previous one had ended.
func requireNoOverlappingRebuilds(t *testing.T, via *lab.Node) {
	t.Helper()
	all, err := via.RebuildHistory(t.Context())
	must(t, err)
	slices.SortFunc(all, func(a, b model.Record) int { return a.Started.Compare(b.Started.Time) })
	for i := range all[1:] {
		if a, b := all[i], all[i+1]; b.Started.Before(a.Ended.Time) || b.Token <= a.Token {
			t.Errorf("%s (%s, token %d) was under way when %s (%s, token %d) began", a.ID, a.Node, a.Token, b.ID, b.Node, b.Token)
		}
	}
}
