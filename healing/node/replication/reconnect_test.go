package replication

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// neverConnects counts the starts of a receiver that keeps waiting for its source.
type neverConnects struct {
	*fakeNode
	starts int
}

func (n *neverConnects) Reconnect(context.Context) error {
	n.starts++
	n.obs.Sources[0].Receiver.Running = state.ThreadConnecting
	return nil
}

func TestReceiverReconnectsEarlyOnlyIfSafe(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*fakeNode)
		want   int // in 10 s, if none of them helps
	}{
		"the primary is back, still read-only": {func(*fakeNode) {}, 3},
		"the primary is down":                  {func(n *fakeNode) { n.primary.Observation.Reachable = false }, 0},
		"the primary has lost transactions":    {func(n *fakeNode) { n.obs.Sources[0].Retrieved = modeltest.GTIDs("old:10") }, 0},
		"the replica has errant transactions":  {func(n *fakeNode) { n.obs.Executed = modeltest.GTIDs("old:1-5,self:1") }, 3},
		"the login is refused":                 {func(n *fakeNode) { n.loginErr = mysql.ErrLoginRefused }, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &neverConnects{fakeNode: newFakeNode(t)}
			n.sidecar.opts.Server = n
			n.setSource("db2", "p", Both)
			n.obs.Sources[0].Receiver.Running, n.primary.Observation.ReadOnly = state.ThreadConnecting, true
			c.change(n.fakeNode)

			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			if err := n.sidecar.Run(ctx); err != nil || n.starts != c.want {
				t.Errorf("%s: %d reconnects, want %d; %v", name, n.starts, c.want, err)
			}
			n.sidecar.opts.Files.Wait()
		})
	}
}
