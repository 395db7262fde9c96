//go:build proof

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// TestWritesFollowThePrimary checks that HAProxy, with the shipped configuration, sends writes to the promoted server,
// whoever promoted it and whatever happens to the former primary.
func TestWritesFollowThePrimary(t *testing.T) { onEngines(t, writesFollow) }

func writesFollow(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s", "repair.max_rows": "1000"})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, db1.ExecSQL(t.Context(), "CREATE USER writer@'%' IDENTIFIED BY 'writes'", "GRANT INSERT ON lab.* TO writer@'%'",
		"CREATE TABLE lab.through (id BIGINT PRIMARY KEY, server INT)"))
	must(t, c.WaitRecordedAsPrimary(t.Context(), db1, time.Minute)) // nobody was the primary before
	answers := watchPrimaryClaims(t, c)
	writes, _ := startBalancer(t, c)
	w := writeThrough(t, writes)
	w.awaitNode(db1)

	goOn := pauseUntilCaughtUp(t, w, db1, db2, db3) // else it may come back with transactions of its own
	killAllPrograms(t, db1)
	goOn()
	promoteLikeFailoverTool(t, db2, db3)
	followed := time.Now()
	w.awaitNode(db2)
	t.Logf("db1 died: /primary found db2 %s after it was followed, a write %s", answers.firstClaimAfter(db2, followed), time.Since(followed).Round(time.Millisecond))

	must(t, errors.Join(db1.StartServer(t.Context()), db1.StartSidecar())) // as it was: its option file lets it accept writes
	repointOnceReadOnly(t, db1, db2)
	w.awaitNode(db2)

	must(t, db1.WaitReplicating(t.Context(), time.Minute))
	goOn = pauseUntilCaughtUp(t, w, db2, db1) // a planned switch loses nothing
	must(t, c.PromoteWithSQL(t.Context(), db1))
	followed = time.Now()
	goOn()
	w.awaitNode(db1)
	w.requireRowsReplicated(db2, db1)
	t.Logf("a planned switch: /primary found db1 %s after it was followed", answers.firstClaimAfter(db1, followed))
	injectFault(t, c, db3, "row-missing")
	awaitHealed(t, db3, 1)

	// The former primary stays writable, and commits a transaction that no replica receives.
	must(t, db3.ReplicateFrom(t.Context(), db2))
	must(t, db2.ExecSQL(t.Context(), "STOP REPLICA"))
	must(t, db1.ExecSQL(t.Context(), "INSERT INTO lab.faults (note) VALUES ('its own')"))
	promoteLikeFailoverTool(t, db2)
	followed = time.Now()
	w.awaitNode(db2)
	t.Logf("db1 lives on: /primary found db2 %s after it was followed", answers.firstClaimAfter(db2, followed))

	// Once db1 is a replica, status reports its errant transaction. On MySQL, it replicates nevertheless.
	repointOnceReadOnly(t, db1, db2)
	awaitReportedReason(t, db3, db1, map[string]state.ID{lab.MySQL: state.StoppedByErrant, lab.MariaDB: state.AheadOfSource}[engine], "")
}

// repointOnceReadOnly waits until its sidecar has set a former primary read-only, and makes it a replica. The sidecar
// then disconnects all clients, which can interrupt the first attempt.
func repointOnceReadOnly(t *testing.T, former, primary *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, former.Name+" to be read-only and repointed", func(ctx context.Context) (bool, string) {
		if readOnly, err := former.QueryValue(ctx, "SELECT @@global.read_only"); readOnly != "1" {
			return false, fmt.Sprint("read_only is ", readOnly, err)
		}
		err := former.ReplicateFrom(ctx, primary)
		return err == nil, fmt.Sprint(err)
	}))
}

// pauseUntilCaughtUp pauses the writer until the other nodes have caught up with the primary.
func pauseUntilCaughtUp(t *testing.T, w *steadyWriter, primary *lab.Node, others ...*lab.Node) (goOn func()) {
	t.Helper()
	goOn = w.pause()
	executed, err := primary.ExecutedGTIDs(t.Context())
	must(t, err)
	for _, n := range others {
		must(t, n.WaitExecuted(t.Context(), executed, time.Minute))
	}
	return goOn
}

// killAllPrograms kills everything that runs on a node, as a power cut does.
func killAllPrograms(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, n.KillAll())
}

// promoteLikeFailoverTool promotes a replica with the statements that failover tools use, in their order, and leaves
// the former primary untouched.
func promoteLikeFailoverTool(t *testing.T, n *lab.Node, others ...*lab.Node) {
	t.Helper()
	must(t, n.PromoteExternally(t.Context(), others...))
}

// primaryWatcher records which nodes claim to be the primary.
type primaryWatcher struct {
	mu    sync.Mutex
	first map[string]time.Time // when each uninterrupted claim began
}

// watchPrimaryClaims polls all sidecars, and fails the test if two claim to be the primary at once.
func watchPrimaryClaims(t *testing.T, c *lab.Cluster) *primaryWatcher {
	t.Helper()
	p := &primaryWatcher{first: map[string]time.Time{}}
	ctx, cancel := context.WithCancel(t.Context())
	var asking sync.WaitGroup
	asking.Go(func() {
		both := 0
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			if who := p.claimants(ctx, c); len(who) < 2 {
				both = 0
			} else if both++; both == 10 { // a copy of the log applies what another has a moment later
				t.Errorf("writes belong to %s", strings.Join(who, " and to "))
			}
		}
	})
	t.Cleanup(func() { cancel(); asking.Wait() })
	return p
}

func (p *primaryWatcher) claimants(ctx context.Context, c *lab.Cluster) (who []string) {
	for _, n := range c.Nodes {
		is := claimsPrimary(ctx, n)
		p.mu.Lock()
		switch {
		case !is:
			delete(p.first, n.Name)
		case p.first[n.Name].IsZero():
			p.first[n.Name] = time.Now()
		}
		p.mu.Unlock()
		if is {
			who = append(who, n.Name)
		}
	}
	return who
}

func claimsPrimary(ctx context.Context, n *lab.Node) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.HTTPAddress()+"/primary", nil)
	if err != nil {
		return false
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return false
	}
	_ = resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// firstClaimAfter returns how long after a moment the node first claimed to be the primary.
func (p *primaryWatcher) firstClaimAfter(n *lab.Node, moment time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.first[n.Name].Sub(moment).Round(time.Millisecond)
}
