package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/config"
)

func TestAddressChangeUpdatesOnlyOwnReportHost(t *testing.T) {
	const old, moved = "192.0.2.1", "192.0.2.21"
	for name, c := range map[string]struct {
		own, option, former string // resilver's option file, the option in effect, and the former cluster.advertise
		rewrites, restarts  bool
		notes               bool
		refusal             string
	}{
		"resilver's option":       {own: "report_host=" + old, option: "report_host=" + old, former: old, rewrites: true, restarts: true},
		"a NAT address":           {own: "report_host=" + old, option: "report_host=" + old, notes: true},
		"restart still pending":   {own: "report_host=" + moved, option: "report_host=" + moved, restarts: true},
		"a host name":             {own: "report_host=db1.example.net", option: "report_host=db1.example.net", former: old},
		"operator's report_host":  {option: "report_host=" + old, former: old, refusal: "report_host=" + old},
		"operator's bind_address": {option: "bind_address=" + old, former: old, refusal: "change it to " + moved},
	} {
		dir := t.TempDir()
		main, own := filepath.Join(dir, "my.cnf"), filepath.Join(dir, "resilver.cnf")
		for path, text := range map[string]string{main: "", own: "[mysqld]\n" + c.own + "\n"} {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		s := &Server{StartupOptions: []string{"--" + c.option}, Variables: map[string]string{"report_host": old}}
		s.Program.Args = []string{"--defaults-file=" + main}
		p := &planner{Options: Options{Server: s}, Plan: Plan{Node: "db1", Config: &config.Config{}}, formerAdvertise: c.former}
		p.Config.Cluster.Advertise = moved

		err := p.refuseFormerAddress(t.Context())
		if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: %v, want %q", name, err, c.refusal)
		}

		for _, plan := range []step{p.planReportHost, p.planAddressRestart} {
			if err := plan(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if (len(p.Notes) > 0) != c.notes {
			t.Errorf("%s: notes %q", name, p.Notes)
		}
		rewrites := p.ownOptionsText == "[mysqld]\nreport_host="+moved+"\n" && len(p.Changes) == 1
		if rewrites != c.rewrites || (len(p.missingOptions.Restart) > 0) != c.restarts {
			t.Errorf("%s: option file %q, restart for %q", name, p.ownOptionsText, p.missingOptions.Restart)
		}
	}
}
