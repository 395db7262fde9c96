package fence

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// skewedCluster is a primary whose health checks are a second old, and whose voters' clocks differ from its own.
type skewedCluster struct {
	stuckPrimary
	skew map[string]time.Duration
}

func (c *skewedCluster) Observe(context.Context) state.Observation {
	return state.Observation{At: time.Now().Add(-time.Second), Reachable: true}
}

func (c *skewedCluster) Renew(_ context.Context, voter, _ string, _ model.LeaseRenewal) (time.Time, error) {
	return time.Now().Add(c.skew[voter]), nil
}

func TestGTIDsAreDatedOnTheVotersClocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &skewedCluster{skew: map[string]time.Duration{"db2": time.Hour, "db3": -time.Hour}}
		bootedAt := time.Now().Add(-time.Hour)
		holder := NewLeaseHolder(Options{
			Node:     cluster,
			Store:    FileStore{Dir: t.TempDir()},
			Clock:    func() time.Duration { return time.Since(bootedAt) },
			OnFenced: func() {},
			Logger:   slog.New(slog.DiscardHandler),
		})
		if err := holder.Arm(t.Context(), threeNodeLease); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		holder.probe(t.Context(), &threeNodeLease)
		readAt := cluster.Observe(t.Context()).At

		// The host is suspended, and its clock with it. Replies from after that must not change the date.
		time.Sleep(time.Minute)
		bootedAt = bootedAt.Add(time.Minute)
		if err := holder.renew(t.Context(), &threeNodeLease, true); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()

		renewal, _ := holder.renewalRequest(&threeNodeLease, true)
		for voter, skew := range cluster.skew {
			early := readAt.Add(skew).Sub(renewal.Last.GTIDsReadAt[voter].Time)
			if early < 0 || early > 100*time.Millisecond {
				t.Errorf("the date for %s is early by %s", voter, early)
			}
		}
	})
}
