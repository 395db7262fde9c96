package install

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/config/quote/quotetest"
	"resilver/healing/node/service"
	"resilver/watchdog/sys/testtier"
)

func unitText(files []file, path string) string {
	for _, f := range files {
		if f.path == unitDir+path {
			return f.text
		}
	}
	return ""
}

// TestDropInsAdaptUnitsToTheServer also checks that a server with the default paths gets the shipped files unchanged.
func TestDropInsAdaptUnitsToTheServer(t *testing.T) {
	usual, err := dropIns("/usr/bin/resilver", "mariadb.service", "/var/lib/resilver", "/var/lib/mysql", []string{"/var/lib", "/var/lib/logs"}, true)
	if err != nil || len(usual) != 2 || !strings.Contains(unitText(usual, "mariadb.service.d/resilver.conf"), "\nExecCondition=+/usr/bin/resilver start-guard --datadir /var/lib/mysql\n") || !strings.Contains(unitText(usual, "mariadb.socket.d/resilver.conf"), "FlushPending") {
		t.Errorf("%v: %+v", err, usual)
	}
	other, err := dropIns("/usr/local/bin/resilver", "mysqld-orders.service", "/data/state", "/data/mysql", []string{"/data", "/logs", "/logs"}, false)
	if err != nil || len(other) != 3 {
		t.Fatalf("%v: %+v", err, other)
	}
	if guard := unitText(other, "mysqld-orders.service.d/resilver.conf"); !strings.Contains(guard, "\nEnvironmentFile=-/data/state/starts-closed.env\n") {
		t.Errorf("another state_dir: %s", guard)
	}
	for path, want := range map[string][]string{
		"mysqld-orders.service.d/resilver.conf": {"ExecCondition=+/usr/local/bin/resilver start-guard --datadir /data/mysql\n", "\nRequires=resilver-finish.service\n"},
		"resilver.service.d/node.conf":          {"[Service]\nReadWritePaths=/data /logs\n"},
		"resilver-finish.service.d/node.conf":   {"RequiresMountsFor=/data/mysql /data /logs\n", "ConditionPathExists=\nConditionPathExists=/data/mysql/resilver.no-start\n", "ReadWritePaths=/data /logs\n"},
	} {
		for _, line := range want {
			if text := unitText(other, path); !strings.Contains(text, line) {
				t.Errorf("%s has no %q:\n%s", path, line, text)
			}
		}
	}
}

// TestDropInsQuoteSpecialCharacters checks that systemd reads the paths unchanged, and that nothing is written for a
// path that cannot be quoted.
func TestDropInsQuoteSpecialCharacters(t *testing.T) {
	testtier.Integration(t)
	const live, logs = "/srv/my data/100%h $$ ${HOME} \"it's\" \\/mysql", "/logs of db1"
	files, err := dropIns("/opt/my tools/bin/resilver", "mariadb.service", "/var/lib/resilver", live, []string{filepath.Dir(live), logs}, false)
	if err != nil {
		t.Fatal(err)
	}
	finish := unitText(files, "resilver-finish.service.d/node.conf")
	got := quotetest.ParseUnit(t, unitText(files, "mariadb.service.d/resilver.conf")+"ExecStart=/bin/true\nType=oneshot\n"+finish)
	for key, want := range map[string]string{
		"ExecCondition": "/opt/my tools/bin/resilver\nstart-guard\n--datadir\n" + live, "RequiresMountsFor": live,
		"ConditionPathExists": live + "/resilver.no-start", "ReadWritePaths": filepath.Dir(live) + " " + logs,
	} {
		if !slices.Contains(got[key], want) {
			t.Errorf("%s: want %q, got %q", key, want, got[key])
		}
	}
	for program, live := range map[string]string{"/usr/bin/resilver": "/srv/a\nb", `/opt/"x"/bin/resilver`: "/srv/a"} {
		if files, err := dropIns(program, "mariadb.service", "/var/lib/resilver", live, nil, false); err == nil || len(files) > 0 {
			t.Errorf("%q for %q: %v, %v", program, live, files, err)
		}
	}
}

func TestUnitFilesUseTheBinaryPath(t *testing.T) {
	files, err := unitFiles("/usr/local/bin/resilver")
	if err != nil {
		t.Fatal(err)
	}
	for name, command := range map[string]string{SidecarUnit: "run", service.FinishUnit: "finish"} {
		if text := unitText(files, name); !strings.Contains(text, "\nExecStart=/usr/local/bin/resilver "+command+"\n") || strings.Contains(text, "=/usr/bin/resilver") {
			t.Errorf("%s:\n%s", name, text)
		}
	}
}
