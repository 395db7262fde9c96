package sidecar

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"go.yaml.in/yaml/v4"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

var deployDir = filepath.Join("..", "..", "..", "deploy")

// gatherAllMetrics makes a sidecar export every metric, including those that are usually absent. It returns the label
// values by metric and label name, with three names for a histogram, and the scraped text of resilver's own metrics.
func gatherAllMetrics(t *testing.T) (map[string]map[string][]string, []byte) {
	t.Helper()
	s, err := newSidecar(singleNodeConfig(t), Options{Logger: slog.New(slog.DiscardHandler), Version: "test"})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := s.stop(); err != nil {
			t.Error(err)
		}
	}()
	now, outage := time.Now(), 1.5
	s.metrics.recordObservation(state.State{Lag: state.Lag{Known: true}}.With(state.Condition{ID: state.Filtered}, state.Condition{ID: state.FailoverInactive},
		state.Condition{ID: state.SemiSyncWait}, state.Condition{ID: state.DiskHung}, state.Condition{ID: state.CrashLoop}), model.Decision{})
	s.metrics.setLastFailover([]state.RoleChange{{Failover: &state.Failover{}}})
	s.metrics.setServesWrites(true)
	s.metrics.backups.update(&admin.BackupStatus{Newest: &model.StoredBackup{Incomplete: &model.EngineTables{Count: 1}}, Due: state.StampOf(now), Test: &model.RestoreTest{}})
	s.metrics.archive.update(&admin.ArchiveStatus{From: state.StampOf(now), Until: state.StampOf(now)})
	s.metrics.setCertificateExpiry(s.peerPort.Expiry())
	s.metrics.setReadiness(&state.Readiness{Ready: true, Candidates: []string{"db2"}})
	s.metrics.setSemiSync(&admin.SemiSync{Mode: state.SemiSyncAuto})
	s.metrics.setIsolation(&model.Isolation{Since: state.StampOf(now)})
	s.metrics.setPurgeTime(state.StampOf(now.Add(time.Hour)), now)
	s.metrics.scan.update(model.ScanStatus{VerifiedAt: state.StampOf(now)})
	s.metrics.setLastDrill(&model.Record{Outcome: model.Passed, Ended: state.StampOf(now)})
	s.metrics.recordOutcome(model.Record{Outcome: model.Healed, OutageSeconds: &outage})
	families, err := s.metrics.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	known, text := map[string]map[string][]string{"up": {}}, bytes.Buffer{}
	for _, f := range families {
		if !strings.HasPrefix(f.GetName(), "resilver_") { // metrics of the Prometheus library
			continue
		}
		if _, err := expfmt.MetricFamilyToText(&text, f); err != nil {
			t.Fatal(err)
		}
		labels := map[string][]string{}
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = append(labels[l.GetName()], l.GetValue())
			}
			if m.GetHistogram() != nil {
				known[f.GetName()+"_sum"], known[f.GetName()+"_count"], known[f.GetName()+"_bucket"] = labels, labels, labels
			} else {
				known[f.GetName()] = labels
			}
		}
	}
	return known, text.Bytes()
}

// loadAlerts returns the expression and annotations of each alerting rule, by alert name. Annotations can contain
// queries too.
func loadAlerts(t *testing.T) map[string]string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(deployDir, "prometheus", "resilver.rules.yml"))
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	for _, g := range file.Groups {
		for _, r := range g.Rules {
			out[r.Alert] = r.Expr + "\n" + r.Annotations["summary"] + "\n" + r.Annotations["description"]
		}
	}
	return out
}

// loadPanelQueries returns the queries of the Grafana dashboard, by panel title.
func loadPanelQueries(t *testing.T) map[string][]string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(deployDir, "grafana", "resilver.json"))
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
		Templating struct {
			List []struct{ Name, Definition string }
		}
	}
	if err := json.Unmarshal(text, &dashboard); err != nil {
		t.Fatal(err)
	}
	out := map[string][]string{}
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			out[p.Title] = append(out[p.Title], target.Expr)
		}
	}
	for _, v := range dashboard.Templating.List {
		if v.Definition != "" {
			out["$"+v.Name] = []string{v.Definition}
		}
	}
	return out
}

var (
	selectorPattern = regexp.MustCompile(`\b(resilver_[a-z_]+|up\b)(?:\{([^}]*)\})?`)
	matcherPattern  = regexp.MustCompile(`([a-z_]+)(?:=~|!~|!=|=)(?:"([^"]*)"|%q)`)
	groupingPattern = regexp.MustCompile(`\b(?:by|without|on|ignoring)\s*\(([^)]*)\)`)
)

// unknownNamesIn returns the metrics, labels and label values in a query that no sidecar exports.
func unknownNamesIn(query string, known map[string]map[string][]string) []string {
	added := []string{"job", "instance"} // labels that Prometheus adds
	var out []string
	for _, s := range selectorPattern.FindAllStringSubmatch(query, -1) {
		labels, ok := known[s[1]]
		if !ok {
			out = append(out, "metric "+s[1])
			continue
		}
		for _, m := range matcherPattern.FindAllStringSubmatch(s[2], -1) {
			if slices.Contains(added, m[1]) {
				continue
			}
			if labels[m[1]] == nil {
				out = append(out, fmt.Sprintf("label %s of %s", m[1], s[1]))
				continue
			}
			for value := range strings.SplitSeq(m[2], "|") {
				if !strings.HasPrefix(value, "$") && !slices.Contains(labels[m[1]], value) {
					out = append(out, fmt.Sprintf("%s %q of %s", m[1], value, s[1]))
				}
			}
		}
	}
	for _, g := range groupingPattern.FindAllStringSubmatch(query, -1) {
		for label := range strings.SplitSeq(g[1], ",") {
			label = strings.TrimSpace(label)
			has := func(s []string) bool { return known[s[1]][label] != nil }
			if !slices.Contains(added, label) && !slices.ContainsFunc(selectorPattern.FindAllStringSubmatch(query, -1), has) {
				out = append(out, "label "+label)
			}
		}
	}
	return out
}

// TestAlertsAndPanelsUseOnlyExportedMetrics guards against misspelt names, with which an alert never fires and a panel
// stays empty.
func TestAlertsAndPanelsUseOnlyExportedMetrics(t *testing.T) {
	known, _ := gatherAllMetrics(t)
	for alert, text := range loadAlerts(t) {
		if !selectorPattern.MatchString(text) {
			t.Errorf("alert %s asks for nothing", alert)
		}
		for _, w := range unknownNamesIn(text, known) {
			t.Errorf("alert %s: there is no %s", alert, w)
		}
	}
	for panel, queries := range loadPanelQueries(t) {
		for _, q := range queries {
			if !selectorPattern.MatchString(q) {
				t.Errorf("panel %s asks for nothing", panel)
			}
			for _, w := range unknownNamesIn(q, known) {
				t.Errorf("panel %s: there is no %s", panel, w)
			}
		}
	}
	for query, want := range map[string]string{
		`resilver_nothing == 1`:                      "metric resilver_nothing",
		`resilver_diagnosis{class=~"healthy|sick"}`:  `class "sick" of resilver_diagnosis`,
		`resilver_lease_held{guard="lease"}`:         "label guard of resilver_lease_held",
		`max by (guard) (resilver_lease_held)`:       "label guard",
		`max by (job, cluster) (resilver_diagnosis)`: "",
	} {
		if got := strings.Join(unknownNamesIn(query, known), "; "); got != want {
			t.Errorf("%s: %q, want %q", query, got, want)
		}
	}
}

// runPromtool runs Prometheus' own checks.
func runPromtool(t *testing.T, stdin []byte, args ...string) {
	t.Helper()
	program, err := exec.LookPath("promtool")
	if err != nil {
		program = filepath.Join("..", "..", "..", ".servers", "promtool", "bin", "promtool")
		if _, err := os.Stat(program); err != nil {
			t.Fatal("no promtool: neither on PATH nor in .servers; `make promtool` gets one")
		}
	}
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stdin = bytes.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// TestPromtool checks that Prometheus accepts the rules, the example configuration and the dashboard's queries, that
// the alerts fire when they should, and that the metric names follow its conventions.
func TestPromtool(t *testing.T) {
	testtier.Integration(t)
	dir := filepath.Join(deployDir, "prometheus")
	runPromtool(t, nil, "check", "config", filepath.Join(dir, "scrape.example.yml")) // and the rules that it names
	runPromtool(t, nil, "test", "rules", filepath.Join(dir, "resilver.rules.test.yml"))

	_, scraped := gatherAllMetrics(t)
	runPromtool(t, scraped, "check", "metrics")

	type rule struct{ Record, Expr string }
	var rules []rule
	times := strings.NewReplacer("$__rate_interval", "5m", "$__range", "6h")
	for panel, queries := range loadPanelQueries(t) {
		for i, q := range queries {
			if !strings.HasPrefix(panel, "$") {
				rules = append(rules, rule{fmt.Sprintf("panel:%d_%d", len(rules), i), times.Replace(q)})
			}
		}
	}
	file := filepath.Join(t.TempDir(), "panels.yml")
	out, err := yaml.Marshal(map[string]any{"groups": []any{map[string]any{"name": "panels", "rules": rules}}})
	if err == nil {
		err = os.WriteFile(file, out, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	runPromtool(t, nil, "check", "rules", file)
}
