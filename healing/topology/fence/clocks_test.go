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

// armedHolder returns a holder of threeNodeLease. A test imitates a suspension by changing *bootedAt.
func armedHolder(t *testing.T, node Node, bootedAt *time.Time) *LeaseHolder {
	t.Helper()
	holder := NewLeaseHolder(Options{
		Node:     node,
		Store:    FileStore{Dir: t.TempDir()},
		Clock:    func() time.Duration { return time.Since(*bootedAt) },
		OnFenced: func() {},
		Logger:   slog.New(slog.DiscardHandler),
	})
	if err := holder.Arm(t.Context(), threeNodeLease); err != nil {
		t.Fatal(err)
	}
	return holder
}

// skewedCluster is a primary whose health checks are a second old, and whose voters' clocks differ from its own.
type skewedCluster struct {
	stuckPrimary
	skew map[string]time.Duration
}

func (c *skewedCluster) Observe(context.Context) state.Observation {
	return state.Observation{At: time.Now().Add(-time.Second), Reachable: true}
}

func (c *skewedCluster) Renew(_ context.Context, voter, _ string, _ model.LeaseRenewal) (model.LeaseGrant, error) {
	return model.LeaseGrant{Node: voter, At: time.Now().Add(c.skew[voter])}, nil
}

func TestGTIDsAreDatedOnTheVotersClocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &skewedCluster{skew: map[string]time.Duration{"db2": time.Hour, "db3": -time.Hour}}
		bootedAt := time.Now().Add(-time.Hour)
		holder := armedHolder(t, cluster, &bootedAt)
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

// pausedHost is a primary that answers with a health check from before its host was suspended.
type pausedHost struct {
	stuckPrimary
	checkedAt time.Time
	pause     time.Duration // the voters' clocks are this far ahead of the primary's monotonic clock
}

func (p *pausedHost) Observe(context.Context) state.Observation {
	return state.Observation{At: p.checkedAt, Reachable: true}
}

func (p *pausedHost) Renew(_ context.Context, voter, _ string, _ model.LeaseRenewal) (model.LeaseGrant, error) {
	return model.LeaseGrant{Node: voter, At: time.Now().Add(p.pause)}, nil
}

func TestHealthCheckFromBeforeSuspensionKeepsItsDate(t *testing.T) {
	for name, countsSuspension := range map[string]bool{"system sleep": true, "paused virtual machine": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				host := &pausedHost{checkedAt: time.Now()}
				bootedAt := time.Now().Add(-time.Hour)
				holder := armedHolder(t, host, &bootedAt)
				time.Sleep(time.Second)
				host.checkedAt = time.Now()
				time.Sleep(300 * time.Millisecond)

				host.pause = time.Minute
				if countsSuspension {
					bootedAt = bootedAt.Add(-host.pause)
				} else if err := holder.renew(t.Context(), &threeNodeLease, true); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				holder.probe(t.Context(), &threeNodeLease)

				renewal, _ := holder.renewalRequest(&threeNodeLease, true)
				early := host.checkedAt.Sub(renewal.Last.GTIDsReadAt["db2"].Time)
				if early < 0 || early > 100*time.Millisecond {
					t.Errorf("the date is early by %s", early)
				}
			})
		})
	}
}
