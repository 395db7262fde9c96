package preflight

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

func TestFastListingIsAlwaysNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l listing
		for _, want := range []string{"first", "second"} {
			got, err := l.recentResult(t.Context(), "", func(context.Context) ([]string, error) { return []string{want}, nil })
			if err != nil || !slices.Equal(got, []string{want}) {
				t.Errorf("got %v, %v; want %s", got, err, want)
			}
		}
	})
}

func TestSlowListingContinuesInBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const took = 10 * time.Second
		var l listing
		var queries atomic.Int32
		ask := func(key string, wantWait time.Duration) error {
			t.Helper()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			began := time.Now()
			_, err := l.recentResult(ctx, key, func(ctx context.Context) ([]string, error) {
				queries.Add(1)
				time.Sleep(took)
				return nil, ctx.Err()
			})
			if waited := time.Since(began); waited != wantWait {
				t.Errorf("waited %s, want %s", waited, wantWait)
			}
			return err
		}

		for _, wait := range []time.Duration{listingWait, 0} {
			if err := ask("db1", wait); !errors.Is(err, errStillListing) {
				t.Errorf("before the first result: %v", err)
			}
		}
		time.Sleep(took)
		if err := ask("db1", 0); err != nil || queries.Load() != 1 {
			t.Errorf("after the first result: %v, %d queries", err, queries.Load())
		}

		time.Sleep(listingCostFactor * took)
		err := ask("db1", 0)
		if time.Sleep(2 * took); err != nil || queries.Load() != 2 {
			t.Errorf("with an old result: %v, %d queries", err, queries.Load())
		}

		if err := ask("db3", listingWait); !errors.Is(err, errStillListing) {
			t.Errorf("with a result for another key: %v", err)
		}
		time.Sleep(took)
	})
}

// slowServer takes a minute to list its tables.
type slowServer struct{ mysqld.Server }

func (slowServer) Objects(context.Context) ([]mysql.Object, error) {
	time.Sleep(time.Minute)
	return []mysql.Object{{Kind: "account", Schema: "mine", Name: "%"}}, nil
}

func (slowServer) ExternalTablespaces(context.Context) ([]string, error) {
	time.Sleep(time.Minute)
	return []string{"/current.ibd"}, nil
}

type recordedTablespaces struct{ mysqld.LastSeenReader }

func (recordedTablespaces) LastSeen() (mysqld.LastSeen, error) {
	return mysqld.LastSeen{ExternalTablespaces: []string{"/recorded.ibd"}, ExternalTablespacesAt: state.StampOf(time.Now())}, nil
}

func TestOnlyCurrentListingsWaitForTheServer(t *testing.T) {
	for name, c := range map[string]struct {
		listings   policy.Listings
		wait       time.Duration
		tablespace string
		deferred   bool
	}{
		"rebuild":    {policy.ListingsCurrent, 2 * time.Minute, "/current.ibd", false},
		"plan":       {policy.ListingsRecent, 2 * listingWait, "/recorded.ibd", true},
		"row repair": {policy.ListingsRecorded, 0, "/recorded.ibd", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &Checker{Options: Options{Instance: mysqld.Instance{Server: slowServer{}, LastSeenReader: recordedTablespaces{}}, Peers: objectPeers{}}}
			g := factCollector{checker: s, ctx: t.Context(), role: state.RoleVerdict{Primary: "db1"}, listings: c.listings}
			g.facts.Self.Reachable, g.facts.Primary = true, &model.PeerState{}

			began := time.Now()
			paths, err := g.listExternalTablespaces()
			g.checkLocalObjects()
			if waited := time.Since(began); waited != c.wait {
				t.Errorf("%s: waited %s, want %s", name, waited, c.wait)
			}
			if err != nil || !slices.Equal(paths, []string{c.tablespace}) {
				t.Errorf("%s: tablespaces %v, %v", name, paths, err)
			}
			if local := g.facts.LocalObjects; local.Deferred != c.deferred || local.Checked == c.deferred {
				t.Errorf("%s: local objects %+v", name, local)
			}
			time.Sleep(listingTimeout)
		})
	}
}
