//go:build proof

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// This file reports the rounds of `make soak`, which shows the lines with "soak: " as they are written.

// soakCounts counts occurrences by name. The zero value is ready to use.
type soakCounts struct {
	mu     sync.Mutex
	byName map[string]int
}

func (c *soakCounts) add(name string) { c.merge(map[string]int{name: 1}) }

func (c *soakCounts) merge(counts map[string]int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byName == nil {
		c.byName = map[string]int{}
	}
	for name, count := range counts {
		c.byName[name] += count
	}
}

func (c *soakCounts) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(c.byName)) {
		parts = append(parts, fmt.Sprintf("%s: %d", name, c.byName[name]))
	}
	return cmp.Or(strings.Join(parts, ", "), "nothing to count")
}

func (r *soakRound) logStep(text string) {
	r.t.Logf("%s %s round %d: %s", time.Now().UTC().Format(time.TimeOnly), r.cell, r.number, text)
}

func (r *soakRound) report(totals *soakCounts) {
	result := "passed"
	if r.t.Failed() {
		result = "FAILED"
		defer r.reportFailure()
	}

	r.countHistory()
	r.t.Logf("soak: %s round %d %s in %.0f s: %s; %s; write downtime %.1f s; %s", r.cell, r.number, result,
		time.Since(r.began).Seconds(), r.plan, r.backupFault.name, r.clients.Commits().LongestGap(r.began).Seconds(), &r.counts)
	totals.merge(r.counts.byName)
	totals.add("rounds " + result)
}

// countHistory counts the round's failovers and unscheduled backups, and its successful remedies by method.
func (r *soakRound) countHistory() {
	history, _ := r.db1.RebuildHistory(r.ctx) // its sidecar may be down after a failed round
	for _, record := range history {
		switch {
		case record.Ended.Before(r.began):
		case record.Failover != nil:
			r.counts.add("failovers")
		case record.IsScheduledBackup() && record.Outcome == model.Passed:
			r.counts.add("backups that cured a fault")
		case record.Outcome == model.Healed:
			r.counts.add("healed (" + record.Method + ")")
		}
	}
}

// reportFailure prints and keeps what is needed to diagnose the round.
func (r *soakRound) reportFailure() {
	r.saveLogs("")
	for _, n := range r.Members() {
		r.t.Logf("status on %s:\n%s", n.Name, r.saveOutput(n, "status.txt", "status"))
		r.saveOutput(n, "status.json", "status", "-o", "json")
		r.saveOutput(n, "backups.txt", "backup", "list", "--config", n.Config)
		r.saveOutput(n, "plan.txt", "plan")
		r.saveOutput(n, "history.txt", "history")
		r.t.Logf("events on %s:\n%s", n.Name, r.saveOutput(n, "events.txt", "events", "--since", r.began.UTC().Format(time.RFC3339)))
	}

	name := fmt.Sprintf("%s-seed-%d-round-%d-%s", r.cell, seedOfRun(), r.number, r.began.UTC().Format("150405"))
	dir, err := filepath.Abs(filepath.Join("..", "..", "..", ".lab", "soak", name))
	must(r.t, err)
	must(r.t, os.MkdirAll(dir, 0o755))
	for file, text := range r.saved {
		must(r.t, os.WriteFile(filepath.Join(dir, file), text, 0o644))
	}

	r.t.Logf("soak:   logs: %s", dir)
	r.t.Logf("soak:   replay: make soak SEED=%d ENGINES=%s LAYOUTS=%s FROM=%d ROUNDS=1 (all rounds of this cluster: FROM=%d ROUNDS=%d)",
		seedOfRun(), r.cell.engine, r.cell.layout, r.number, r.firstRound, r.number-r.firstRound+1)
}

func (r *soakRound) saveLogs(prefix string) {
	if r.saved == nil {
		r.saved = map[string][]byte{}
	}
	for _, n := range r.Members() {
		for _, path := range logsOf(n) {
			if text, err := os.ReadFile(path); err == nil { // its disk may have failed
				r.saved[prefix+n.Name+"-"+filepath.Base(path)] = text
			}
		}
	}
}

// saveOutput saves and returns what a resilver command prints, whatever its exit code.
func (r *soakRound) saveOutput(n *lab.Node, file string, args ...string) string {
	ctx, cancel := context.WithTimeout(r.ctx, 10*time.Second)
	defer cancel()

	stdout, stderr, _, err := n.RunResilverOutput(ctx, args...)
	if err != nil {
		stderr += err.Error()
	}
	r.saved[n.Name+"-"+file] = []byte(stdout + stderr)
	return stdout + stderr
}
