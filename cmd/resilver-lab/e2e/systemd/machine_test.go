//go:build proof

package systemd

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/testmachine"
	"resilver/healing/node/service"
)

const (
	unit     = "mariadb.service"
	live     = "/var/lib/mysql"
	staging  = "/var/lib/mysql.resilver"
	stateDir = "/var/lib/resilver"
	deploy   = "../../../../deploy/systemd"
)

// machine is a test machine with resilver installed as deploy/systemd says.
type machine struct {
	*testmachine.Machine
	t      *testing.T
	name   string
	engine engine
	// live is the datadir, and staging the staging area, both quoted for a shell.
	live, staging string
}

// result is what the driver prints.
type result struct {
	Status  service.Status
	Person  string
	Error   string
	Refused bool
	Other   bool
	Seconds float64
}

// buildPrograms builds resilver and the driver as static binaries.
func buildPrograms(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, pkg := range map[string]string{"resilver": "resilver/cmd/resilver", "driver": "resilver/cmd/resilver-lab/e2e/systemd/driver"} {
		cmd := exec.CommandContext(t.Context(), "go", "build", "-o", filepath.Join(dir, name), pkg)
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("build %s: %v\n%s", pkg, err, out)
		}
	}
	return dir
}

// startStockMachine starts a machine with MariaDB and without resilver.
func startStockMachine(t *testing.T) *machine {
	t.Helper()
	image, err := testmachine.Image(t.Context(), "bookworm", t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	b, err := testmachine.Start(t.Context(), image, "db1")
	if err != nil {
		t.Fatal(err)
	}
	return machineOf(t, b, "db1", mariadb)
}

// newMachine starts a machine and installs the units, but does not enable them.
func newMachine(t *testing.T) *machine {
	t.Helper()
	m := startStockMachine(t)
	m.copyPrograms(buildPrograms(t))
	for _, command := range unitCommands(t) {
		if strings.HasPrefix(command, "install ") {
			m.sh("cd /root/systemd && " + command)
		}
	}
	m.sh("mkdir -m 700 " + stateDir)
	return m
}

// machineOf wraps a test machine for the duration of the test.
func machineOf(t *testing.T, b *testmachine.Machine, name string, e engine) *machine {
	t.Helper()
	m := &machine{Machine: b, t: t, name: name, engine: e, live: live, staging: staging}
	t.Cleanup(func() {
		if t.Failed() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			out, _ := b.Run(ctx, "sh", "-c", "journalctl --no-pager --output=short-monotonic --unit="+e.unit+" --unit=mariadb.socket --unit='resilver*' | grep -vE 'Aborted connection|from=raft|msg=memberlist' | tail -n 200")
			t.Logf("=== the end of %s's journal:\n%s", name, out)
		}
		if err := b.Remove(); err != nil {
			t.Error(err)
		}
	})
	return m
}

// copyPrograms copies what a manual installation needs to the machine: the binaries and deploy/systemd.
func (m *machine) copyPrograms(bin string) {
	m.t.Helper()
	for from, to := range map[string]string{filepath.Join(bin, "resilver"): "/usr/bin/resilver", filepath.Join(bin, "driver"): "/usr/bin/driver", deploy: "/root/systemd"} {
		m.must(m.CopyFromHost(m.t.Context(), from, to))
	}
}

func (m *machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// forSubtest returns the same machine for a subtest.
func (m *machine) forSubtest(t *testing.T) *machine {
	same := *m
	same.t = t
	return &same
}

// sh runs a line of shell that must succeed.
func (m *machine) sh(line string) string {
	m.t.Helper()
	out, err := m.Run(m.t.Context(), "sh", "-ec", line)
	m.must(err)
	return strings.TrimSpace(out)
}

// try runs a line of shell and returns its exit code.
func (m *machine) try(line string) (out string, code int) {
	m.t.Helper()
	out, err := m.Run(m.t.Context(), "sh", "-c", line+` 2>&1; echo "code=$?"`)
	m.must(err)
	i := strings.LastIndex(out, "code=")
	code, err = strconv.Atoi(strings.TrimSpace(out[i+len("code="):]))
	m.must(err)
	return strings.TrimSpace(out[:i]), code
}

// tryDriver runs the driver's commands in order, up to the first that fails.
func (m *machine) tryDriver(words ...string) result {
	m.t.Helper()
	out, err := m.Run(m.t.Context(), "sh", "-c", "driver "+strings.Join(words, " ")+" 2>/run/driver.log || cat /run/driver.log")
	m.must(err)
	var r result
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		m.t.Fatalf("driver %v: %v: %s", words, err, out)
	}
	return r
}

// runDriver is like tryDriver, but requires success.
func (m *machine) runDriver(words ...string) result {
	m.t.Helper()
	r := m.tryDriver(words...)
	if r.Error != "" {
		m.t.Fatalf("driver %v: %s", words, r.Error)
	}
	return r
}

// show reads properties of a unit, as "a b".
func (m *machine) show(unit, properties string) string {
	m.t.Helper()
	return strings.ReplaceAll(m.sh(fmt.Sprintf("systemctl show --value --property %s %s", properties, unit)), "\n", " ")
}

// awaitServer waits until the server responds and its unit is active.
func (m *machine) awaitServer() {
	m.t.Helper()
	m.wait("the server answers", func() bool {
		_, code := m.try(m.engine.admin + " ping")
		return code == 0 && m.show(m.engine.unit, "ActiveState") == "active"
	})
}

func (m *machine) wait(what string, ok func() bool) {
	m.t.Helper()
	for deadline := time.Now().Add(time.Minute); !ok(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			m.t.Fatalf("not within a minute: %s", what)
		}
	}
}

// stoppedStates are the states of a stopped unit. "failed" is included, because SIGTERM may kill a server that does not
// handle it yet.
const stoppedStates = "inactive failed"

// requireStaysIn fails if the unit leaves these states within d, which must exceed its RestartSec.
func (m *machine) requireStaysIn(unit, states string, d time.Duration) {
	m.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if got := m.show(unit, "ActiveState"); !slices.Contains(strings.Fields(states), got) {
			m.t.Fatalf("%s is %s, it was to stay %s", unit, got, states)
		}
	}
}

// setServerDropIn replaces the test's drop-in for the server's unit. Empty text removes it.
func (m *machine) setServerDropIn(dropIn string) {
	m.t.Helper()
	const path = "/etc/systemd/system/mariadb.service.d/test.conf"
	if dropIn == "" {
		m.sh("rm -f " + path)
	} else {
		m.must(m.WriteFile(m.t.Context(), path, "644", dropIn))
	}
	m.sh("systemctl daemon-reload")
}
