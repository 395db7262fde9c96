//go:build proof

package e2e

import (
	"net/http"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// defaultMaxLag is the default of verify.max_lag.
const defaultMaxLag = 10 * time.Second

// falseClaims is a set of contradictions. A text stays the same for as long as its contradiction lasts.
type falseClaims map[string]bool

func (f falseClaims) add(contradicts bool, text string) {
	if contradicts {
		f[text] = true
	}
}

// contradictions compares what one sidecar says with the facts. "Unknown" contradicts nothing.
func contradictions(said *claims, facts *clusterFacts) falseClaims {
	found := falseClaims{}
	found.checkVerdict(said, facts)
	found.checkNodes(said, facts)
	found.checkProtection(said, facts)
	found.checkRoutes(said, facts)
	return found
}

func (f falseClaims) checkVerdict(said *claims, facts *clusterFacts) {
	writes := said.Writes
	switch said.Verdict.State {
	case admin.ClusterHealthy, admin.ClusterDegraded:
		server := facts.servers[writes.Node]
		f.add(server.down || server.up && !server.writable, writes.Node+" is called writable, but is read-only or down")
		f.add(facts.stalled, writes.Node+" is called writable, but no client can commit")
	case admin.ClusterNoWrites:
		aboutWriter := !writes.Isolated || facts.writer == said.Node // an isolated node speaks only for itself
		f.add(facts.writer != "" && aboutWriter, "NO WRITES, but clients commit on "+facts.writer)
	}

	if strings.Contains(writes.Hint, "wait for the automatic failover") {
		overdue := facts.stalled && said.FailoverSeconds != nil &&
			time.Since(facts.commits[len(facts.commits)-1].Acknowledged).Seconds() > *said.FailoverSeconds
		f.add(overdue || facts.writer != "", "status advises waiting for a failover that does not start")
	}
}

func (f falseClaims) checkNodes(said *claims, facts *clusterFacts) {
	for _, n := range said.Nodes {
		server := facts.servers[n.Name]
		behind := facts.behind(n.Name)
		if n.LagSeconds != nil {
			f.add(behind.Seconds() > *n.LagSeconds+defaultMaxLag.Seconds(), n.Name+" lags more than status shows")
		}
		if n.Health == state.HealthHealthy {
			f.add(server.down, n.Name+" is called healthy, but is down")
			f.add(behind > defaultMaxLag, n.Name+" is called healthy, but lacks the primary's rows")
			f.add(server.up && !server.writable && !server.replicating, n.Name+" is called healthy, but is read-only and does not replicate")
		}
	}
}

func (f falseClaims) checkProtection(said *claims, facts *clusterFacts) {
	writer := facts.servers[facts.writer]
	unprotected := writer.up && !writer.semiSync
	f.add(unprotected && said.SemiSync.Is(admin.SemiSyncProtected), "writes are called protected, but semi-sync is off on "+facts.writer)

	if said.Failover == nil || !said.Failover.Ready {
		return
	}
	f.add(unprotected && said.Failover.Lossless, "a failover is called lossless, but semi-sync is off on "+facts.writer)
	for _, name := range said.Failover.Candidates {
		candidate := facts.servers[name]
		f.add(candidate.down || candidate.notApplying, name+" is called ready for promotion, but is down or does not apply")
	}
}

func (f falseClaims) checkRoutes(said *claims, facts *clusterFacts) {
	server := facts.servers[said.Node]
	behind := facts.behind(said.Node)

	switch said.primaryRoute {
	case http.StatusOK:
		f.add(server.down || server.up && !server.writable, "/primary passes, but the server is read-only or down")
	case http.StatusServiceUnavailable:
		f.add(facts.writer == said.Node && said.Verdict.State != admin.ClusterUnknown, "/primary fails on the server that takes the writes")
	}

	switch said.replicaRoute {
	case http.StatusOK:
		f.add(server.down || behind > defaultMaxLag, "/replica passes, but the server is down or lacks the primary's rows")
	case http.StatusServiceUnavailable:
		self := lab.FindNodeStatus(&said.Status, said.Node)
		current := facts.writer != "" && !server.writable && server.replicating && behind < claimInterval
		healthyAndWarm := self != nil && self.Health == state.HealthHealthy && self.Reason != state.WarmingUp
		f.add(current && healthyAndWarm, "/replica fails on a healthy replica that is up to date")
	}
}
