package fence

import (
	"testing"
	"time"

	"resilver/watchdog/state"
)

func TestUnprotectedCommitsAreRemembered(t *testing.T) {
	const now = 20 * time.Second
	var (
		semiSyncOn  = probeResult{observation: observation{Observation: state.Observation{Reachable: true, SemiSync: state.SemiSync{On: true}}}}
		semiSyncOff = probeResult{observation: observation{Observation: state.Observation{Reachable: true}}}
		shutdown    = probeResult{shuttingDown: true}

		writable    = HolderState{SetWritableAt: time.Second}
		beingFenced = HolderState{SetWritableAt: time.Second, FencedAt: now - time.Second}
		fenced      = HolderState{SetWritableAt: time.Second, FencedAt: now - time.Second, ObservedAt: now - time.Second, NotWritable: true}
		justFenced  = HolderState{SetWritableAt: time.Second, FencedAt: now + time.Second, ObservedAt: now - time.Second, NotWritable: true}
	)

	for name, c := range map[string]struct {
		before HolderState
		result probeResult
		want   bool
	}{
		"semi-sync is on":                 {writable, semiSyncOn, false},
		"an operator turns it off":        {writable, semiSyncOff, true},
		"fencing turns it off":            {beingFenced, semiSyncOff, false},
		"the probe ran during fencing":    {justFenced, semiSyncOff, false},
		"made writable after fencing":     {fenced, semiSyncOff, true},
		"shut down with clients":          {writable, shutdown, true},
		"shut down without clients":       {writable, probeResult{shuttingDown: true, drained: true}, false},
		"shut down after fencing":         {fenced, shutdown, false},
		"killed because it is not fenced": {beingFenced, shutdown, false},
	} {
		// The standby process probes, and the sidecar asks later.
		store := FileStore{Dir: t.TempDir()}
		clock := func() time.Duration { return now }
		standby := NewLeaseHolder(Options{Standby: true, Store: store, Clock: clock})
		sidecar := NewLeaseHolder(Options{Store: store, Clock: clock})

		standby.own = c.before
		c.result.at = now
		standby.recordProbe(&LeaseConfig{TTL: 7 * time.Second}, c.result)
		if err := standby.publish(func(*HolderState) {}); err != nil {
			t.Fatal(err)
		}

		if got := !sidecar.UnprotectedAt().IsZero(); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
