package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/config"
)

func TestBindAddressCoversVirtualIP(t *testing.T) {
	const v4, v6 = "192.0.2.100", "2001:db8::100"
	for name, c := range map[string]struct {
		advertise           string // set if the server joins a cluster
		virtualIP           string
		configured, running string
		ownFile             bool
		roleRefused         bool

		want    string
		restart bool
		fix     string
	}{
		"stock":                 {advertise: "192.0.2.1", configured: "127.0.0.1", running: "127.0.0.1", want: "0.0.0.0", restart: true},
		"stock, IPv4":           {advertise: "192.0.2.1", virtualIP: v4, configured: "127.0.0.1", running: "127.0.0.1", want: "0.0.0.0", restart: true},
		"stock, IPv6":           {advertise: "2001:db8::1", virtualIP: v6, configured: "127.0.0.1", running: "127.0.0.1", want: "::", restart: true},
		"stock, both families":  {advertise: "192.0.2.1", virtualIP: v6, configured: "127.0.0.1", running: "127.0.0.1", want: "*", restart: true},
		"IPv6 is added later":   {virtualIP: v6, configured: "0.0.0.0", running: "0.0.0.0", ownFile: true, want: "*", restart: true},
		"IPv4 is added later":   {virtualIP: v4, configured: "::", running: "::", ownFile: true, want: "*", restart: true},
		"operator's wildcard":   {virtualIP: v6, configured: "0.0.0.0", running: "0.0.0.0", want: "0.0.0.0", fix: "`bind_address=*` on db1"},
		"operator's address":    {virtualIP: v4, configured: "192.0.2.1", running: "192.0.2.1", want: "192.0.2.1", fix: "`report_host=192.0.2.1`"},
		"operator has fixed it": {virtualIP: v4, configured: "*", running: "192.0.2.1", want: "*", restart: true},
		"stock, but not empty":  {roleRefused: true, virtualIP: v4, configured: "127.0.0.1", running: "127.0.0.1", want: "127.0.0.1"},
		"no virtual IP":         {configured: "192.0.2.1", running: "192.0.2.1", want: "192.0.2.1"},
		"no bind_address":       {virtualIP: v6},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			files := map[string]string{"my.cnf": ""}
			if c.ownFile {
				files["zz-resilver.cnf"] = listenFileHeader + " Reason.\n[mysqld]\nbind_address=" + c.configured + "\n"
			}
			for name, text := range files {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}

			s := &Server{advertise: c.advertise, Variables: map[string]string{"bind_address": c.running}}
			s.Observation.Flavor = "mariadb"
			s.Program.Args = []string{"--defaults-file=" + filepath.Join(dir, "my.cnf")}
			s.StartupOptions = []string{"--bind-address=" + c.configured}
			p := &planner{Options: Options{Server: s}, Plan: Plan{Node: "db1", Config: config.Default()}}
			p.roleRefused = c.roleRefused
			p.Config.Node.VirtualIP = c.virtualIP

			if _, got := p.listenAddress(); got != c.want {
				t.Errorf("bind_address=%s, want %s", got, c.want)
			}
			err := p.refuseListenAddress(t.Context())
			if (err != nil) != (c.fix != "") || err != nil && !strings.Contains(err.Error(), c.fix) {
				t.Errorf("got %v, want the fix %q", err, c.fix)
			}

			if err := p.planListenAddress(t.Context()); err != nil {
				t.Fatal(err)
			}
			if (len(p.missingOptions.Restart) > 0) != c.restart || (len(p.Changes) > 0) != (c.want != c.configured) {
				t.Errorf("restart for %q, changes %+v", p.missingOptions.Restart, p.Changes)
			}
		})
	}
}
