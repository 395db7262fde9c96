//go:build proof

package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// transientFaultLab is a cluster that has them, and what came of each.
type transientFaultLab struct {
	*lab.Cluster
	failover bool // policy.failover is auto
	rng      *rand.Rand
	table    strings.Builder
}

// TestHiccups: minutes of faults that no copy cures, by seed, one after the other and
// sometimes two at once. Every replica gets over each of them within a minute by
// itself, and none is rebuilt. `make hiccups` runs it for longer, and can add automatic
// failover, which must then never happen, and a saturated machine.
func TestHiccups(t *testing.T) {
	minutes := number(t, "RESILVER_HICCUPS_MINUTES", 2)
	seed := number(t, "RESILVER_SEED", 1)
	saturate := number(t, "RESILVER_HICCUPS_SATURATE", 0) != 0
	failover := cmp.Or(os.Getenv("RESILVER_HICCUPS_FAILOVER"), "never")
	if failover != "auto" && failover != "never" {
		t.Fatalf("FAILOVER is %q: use auto or never", failover)
	}

	onEngines(t, func(t *testing.T, engine string) {
		h := impatient(t, engine, failover == "auto")
		if saturate {
			stop, err := lab.BurnCPU(runtime.NumCPU())
			must(t, err)
			defer stop()
		}
		h.rng = rand.New(rand.NewPCG(uint64(seed), uint64(len(engine)))) //nolint:gosec // cases to try, no secret
		stopLoad := underLoad(t, h.Cluster)
		for end := time.Now().Add(time.Duration(minutes) * time.Minute); time.Now().Before(end) && h.next(t); {
		}
		stopLoad()
		t.Logf("RESILVER_SEED=%d\n%s", seed, h.table.String())
		if h.failover {
			must(t, checkNoFailover(t.Context(), h.Cluster))
		}
		for _, n := range h.Nodes {
			wellAgain(t, n)
			rebuilds, err := n.History(t.Context())
			must(t, err)
			for _, r := range rebuilds {
				t.Errorf("%s was rebuilt for nothing: %+v", r.Node, r)
			}
		}
		cures, err := h.Node(1).Cures(t.Context())
		must(t, err)
		for _, r := range cures {
			t.Logf("%s %s: %s for %s, %s %s", r.Started, r.Node, r.Method, r.Cause.Reason, r.Outcome, r.Error)
		}
		equal(t, h.Cluster)
	})
}

func number(t *testing.T, name string, otherwise int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.Atoi(text)
	must(t, err)
	return n
}

// impatient starts a cluster whose receivers and appliers give up soon.
func impatient(t *testing.T, engine string, failover bool) *transientFaultLab {
	t.Helper()
	options := []string{"innodb_lock_wait_timeout=2", "replica_net_timeout=6", "replica_transaction_retries=1"}
	change := "CHANGE REPLICATION SOURCE TO SOURCE_CONNECT_RETRY=1, SOURCE_RETRY_COUNT=5"
	if engine == lab.MariaDB {
		options = []string{"innodb_lock_wait_timeout=2", "slave_net_timeout=6", "slave_transaction_retries=1", "master_retry_count=5"}
		change = "CHANGE MASTER TO MASTER_CONNECT_RETRY=1"
	}
	policy := map[string]string{"policy.broken_for": "5s"}
	if failover {
		policy["policy.failover"] = "auto"
		policy["policy.open_primary"] = "auto" // failover requires servers that start read-only
	}
	c := upWith(t, lab.Options{Engine: engine, Hosts: true, Mysqld: options, Set: policy})
	for _, n := range c.Nodes[1:] {
		must(t, n.SQL(t.Context(), "STOP REPLICA", change, "START REPLICA"))
	}
	must(t, c.WaitAgreed(t.Context(), time.Minute))
	h := &transientFaultLab{Cluster: c, failover: failover}
	if failover {
		must(t, h.awaitLease(t.Context()))
	}
	return h
}

// awaitLease waits until db1 is writable and would be failed over. It fails if the role has moved.
func (h *transientFaultLab) awaitLease(ctx context.Context) error {
	db1 := h.Node(1)
	err := lab.WaitFor(ctx, time.Minute, "db1 to hold the primary lease", func(ctx context.Context) (bool, string) {
		for _, n := range h.Nodes { // a sidecar that was killed may still be starting
			if _, err := n.Status(ctx); err != nil {
				return false, err.Error()
			}
		}
		status, err := db1.Status(ctx)
		return err == nil && status.FailoverSeconds != nil && status.Writes.Node == db1.Name, fmt.Sprintf("%+v, %v", status.Writes, err)
	})
	return errors.Join(err, checkNoFailover(ctx, h.Cluster))
}

// choose returns one fault, or sometimes two.
func (h *transientFaultLab) choose() (faults []transientFault) {
	kinds := hiccupKinds
	if h.failover {
		kinds = withoutPrimaryDeaths(kinds)
	}
	for _, i := range h.rng.Perm(len(kinds))[:1+h.rng.IntN(4)/3] {
		faults = append(faults, kinds[i])
	}
	if h.failover {
		shortenOutages(faults)
	}
	return faults
}

// next brings one hiccup about, or two, and waits until all is well; false: it is not.
func (h *transientFaultLab) next(t *testing.T) bool {
	t.Helper()
	kinds := h.choose()
	var group sync.WaitGroup
	var names []string
	for _, kind := range kinds {
		n := h.Node(2 + h.rng.IntN(2))
		if kind.primary {
			n = h.Node(1)
		}
		// Short ones as often as long ones.
		lasts := time.Duration(math.Pow(kind.most.Seconds(), h.rng.Float64()) * float64(time.Second)).Round(100 * time.Millisecond)
		names = append(names, fmt.Sprintf("%s %s, %s", n.Name, kind.name, lasts))
		group.Go(func() {
			if err := kind.bring(t.Context(), h, n, lasts); err != nil && len(kinds) == 1 {
				t.Errorf("%s %s: %v", n.Name, kind.name, err)
			} // one of two may be in the other's way
		})
	}
	t.Logf("%s %s", time.Now().Format("15:04:05"), strings.Join(names, "; "))
	group.Wait()
	over := time.Now()
	err := h.caughtUp(t.Context())
	took := time.Since(over)
	if h.failover {
		err = errors.Join(err, h.awaitLease(t.Context()))
	}
	fmt.Fprintf(&h.table, "%6.1f s  %s\n", took.Seconds(), strings.Join(names, "; "))
	if err != nil {
		t.Errorf("after %s: %v", strings.Join(names, "; "), err)
	}
	return err == nil
}

// caughtUp waits until every replica has what the primary has in a second, when a
// thread that was killed has ended.
func (h *transientFaultLab) caughtUp(ctx context.Context) error {
	if err := lab.Pause(ctx, time.Second); err != nil {
		return err
	}
	done, err := h.Node(1).Executed(ctx)
	if err != nil {
		return err
	}
	for _, n := range h.Nodes[1:] {
		if err := n.WaitExecuted(ctx, done, time.Minute); err != nil {
			_, seen := n.Replicating(ctx)
			return fmt.Errorf("%w; %s; %s", err, seen, present(ctx, n))
		}
	}
	return nil
}
