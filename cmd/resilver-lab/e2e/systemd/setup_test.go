//go:build proof

package systemd

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"

	"resilver/cmd/resilver-lab/ledger"
)

// installMethod is one way to install resilver on three machines whose servers already replicate.
type installMethod struct {
	suite  string
	engine engine
	// bring installs the binary, and returns its path on the nodes.
	bring func(*fleet) string
	// upgrade is the command that installs the next version, v1.2.1.
	upgrade string
	remove  string // the command that removes it
	first   []fleetStep
	more    []fleetStep
	last    []fleetStep // after the uninstallation
}

// TestSetupBookworm copies the binary along with its bundle, and later replaces it with a package.
func TestSetupBookworm(t *testing.T) {
	installAndUninstall(t, installMethod{suite: "bookworm", engine: mariadb, bring: installByCopy, upgrade: "dpkg --install /root/next.deb", remove: "dpkg --remove resilver", first: []fleetStep{{"Fence", checkFenceUnit}, {"AddAndReplaceNodes", addAndReplaceNodes}}})
}

// TestSetupTrixie installs a package. db2's datadir has characters that are special to systemd and to a shell.
func TestSetupTrixie(t *testing.T) {
	installAndUninstall(t, installMethod{suite: "trixie", engine: mariadb, bring: installByPackage, upgrade: "dpkg --install /root/next.deb", remove: "dpkg --remove resilver", more: []fleetStep{
		{"StoppedServerStaysDown", stoppedServerStaysDown},
		{"DeadServer", deadServer},
		{"ReplaceCA", replaceCA},
	}})
}

// TestSetupMySQL installs from a git clone, which is then deleted.
func TestSetupMySQL(t *testing.T) {
	installAndUninstall(t, installMethod{suite: "mysql", engine: mysql, bring: installByMake, upgrade: "mv /root/next /usr/local/bin/resilver", remove: "resilver uninstall", more: []fleetStep{{"StockServerJoins", addStockServer}, {"StoppedServerStaysDown", stoppedServerStaysDown}}, last: []fleetStep{{"MySQL80", healAsMySQL80}}})
}

// installAndUninstall reaches a protected cluster in a few commands, and removes resilver again.
func installAndUninstall(t *testing.T, w installMethod) {
	t.Parallel()
	f := newFleet(t, w.suite, w.engine)
	f.setup(w.bring(f))
	l := f.startLoad()
	ends := []fleetStep{
		{"UpgradeDuringClone", func(f *fleet, l *ledger.Writer) { f.upgradeDuringClone(l, w.upgrade) }},
		{"Uninstall", func(f *fleet, l *ledger.Writer) { f.uninstall(l, w.remove) }},
	}
	for _, part := range slices.Concat(w.first, []fleetStep{{"RepairedRow", repairedRow}, {"LostRow", lostRow}, {"Reboot", reboot}}, w.more, ends, w.last) {
		if !t.Run(part.name, func(t *testing.T) { part.test(f.forSubtest(t), l) }) {
			return
		}
	}
}

// send copies a local file to all nodes.
func (f *fleet) send(from, to string) {
	f.t.Helper()
	for _, m := range f.nodes {
		m.must(m.CopyFromHost(f.t.Context(), from, to))
	}
}

// installByCopy puts the binary into root's home directory.
func installByCopy(f *fleet) string {
	f.send(filepath.Join(buildPrograms(f.t), "resilver"), "/root/resilver")
	next, _ := buildPackages(f.t, "v1.2.1")
	f.send(next, "/root/next.deb")
	return "./resilver"
}

func installByPackage(f *fleet) string {
	first, _ := buildPackages(f.t, "v1.2.0")
	next, _ := buildPackages(f.t, "v1.2.1")
	f.send(first, "/root/first.deb")
	f.send(next, "/root/next.deb")
	for _, m := range f.nodes {
		m.sh("dpkg --install /root/first.deb")
	}
	return "resilver"
}

// installByMake clones the repository, installs from there, and removes the clone.
func installByMake(f *fleet) string {
	f.t.Helper()
	clone, stage, next := f.t.TempDir(), f.t.TempDir(), f.t.TempDir()
	for _, argv := range [][]string{
		{"git", "clone", "--quiet", "--local", "../../../..", clone},
		{"make", "-C", clone, "install", "PREFIX=/usr/local", "DESTDIR=" + stage},
		{"make", "-C", clone, "install", "PREFIX=/usr/local", "DESTDIR=" + next, "VERSION=v1.2.1"},
		{"rm", "-rf", clone},
	} {
		if out, err := exec.CommandContext(f.t.Context(), argv[0], argv[1:]...).CombinedOutput(); err != nil { //nolint:gosec // commands of this test
			f.t.Fatalf("%v: %v\n%s", argv, err, out)
		}
	}
	f.send(filepath.Join(stage, "usr/local")+"/.", "/usr/local")
	f.send(filepath.Join(next, "usr/local/bin/resilver"), "/root/next")
	return "/usr/local/bin/resilver"
}

// setup follows the README: one command on any host, and one on each node.
func (f *fleet) setup(program string) {
	f.t.Helper()
	bin, dir := buildPrograms(f.t), f.t.TempDir()
	f.bin, f.authority = bin, dir
	began := time.Now()
	cmd := exec.CommandContext(f.t.Context(), filepath.Join(bin, "resilver"), "setup", "--cluster", "orders") //nolint:gosec // built here
	for _, name := range f.names {
		cmd.Args = append(cmd.Args, name+"="+f.net.Address(name))
	}
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		f.t.Fatalf("setup: %v\n%s", err, out)
	}
	for _, m := range f.nodes {
		m.must(m.CopyFromHost(f.t.Context(), filepath.Join(dir, m.name+".bundle"), "/root/"))
	}
	f.checkBadInputRefused(program, dir)
	for i, m := range f.nodes {
		if i == len(f.nodes)-1 {
			f.checkSecondPrimaryRefused(m, program)
		}
		install := "cd /root && " + program + " install " + m.name + ".bundle --restart"
		planned := m.sh(install + " --dry-run")
		out := m.sh(install)
		f.t.Logf("%s", out)
		for line := range strings.Lines(planned) {
			if strings.HasPrefix(line, "  ") && !strings.Contains(out, line) {
				f.t.Errorf("%s: --dry-run said %q, which was not done:\n%s", m.name, line, out)
			}
		}
		m.awaitServer()
	}
	f.t.Logf("%d commands, no question, %.0f s", 1+2*len(f.nodes), time.Since(began).Seconds())
	for _, m := range f.nodes {
		if out := m.sh("cd /root && resilver install " + m.name + ".bundle --no-doctor"); !strings.Contains(out, "nothing to change") {
			f.t.Errorf("%s, once more: %s", m.name, out)
		}
	}
	f.checkClusterSettings()
	for _, m := range f.nodes {
		f.applyFastSettings(m)
		m.sh("systemctl reload resilver")
	}
	f.awaitMembership()
}

// checkBadInputRefused checks that bad input is reported before anything is changed.
func (f *fleet) checkBadInputRefused(program, dir string) {
	f.t.Helper()
	m := f.nodes[1]
	before := m.sh("ls -lR /etc | md5sum")
	m.must(m.CopyFromHost(f.t.Context(), filepath.Join(dir, "db3.bundle"), "/root/"))
	m.sh("head -c 900 /root/db2.bundle > /root/cut.bundle")
	for args, want := range map[string]string{
		"db3.bundle":                         "install db2.bundle instead",
		"cut.bundle":                         "copy it again",
		"no.bundle":                          "resilver setup",
		"":                                   "resilver setup",
		"db2.bundle --mysql-socket /nowhere": "no mysqld listens on /nowhere",
	} {
		out, code := m.try("cd /root && " + program + " install " + args)
		if code == 0 || !strings.Contains(out, want) {
			f.t.Errorf("install %s: %d %s", args, code, out)
		}
	}
	m.sh("rm /root/db3.bundle /root/cut.bundle")
	f.checkFilePositionRefused(m, program)
	if m.sh("ls -lR /etc | md5sum") != before {
		f.t.Error("something was changed")
	}
}

// checkFilePositionRefused checks that a replica that replicates by file and position is refused, and that the advice
// fixes that.
func (f *fleet) checkFilePositionRefused(m *machine, program string) {
	f.t.Helper()
	m.sql(f.engine.byPosition)
	out, code := m.try("cd /root && " + program + " install db2.bundle")
	if code == 0 || !strings.Contains(out, "does not use GTIDs to replicate") {
		f.t.Errorf("a replica without GTIDs: %d %s", code, out)
	}
	_, cure, _ := strings.Cut(out, "first run on this replica: ")
	m.sql(cure)
}

// checkSecondPrimaryRefused checks that a server without a source is refused once the primary's sidecar has made its
// own server writable.
func (f *fleet) checkSecondPrimaryRefused(m *machine, program string) {
	f.t.Helper()
	primary := f.nodes[0]
	primary.wait("the primary is open", func() bool { return primary.sql("SELECT @@read_only + 0") == "0" })
	m.sql("STOP REPLICA; RESET REPLICA ALL")
	if out, code := m.try("cd /root && " + program + " install " + m.name + ".bundle"); code == 0 || !strings.Contains(out, "db1 is the primary") {
		f.t.Errorf("a second primary: %d %s", code, out)
	}
	m.sql(fmt.Sprintf(f.engine.follow, f.net.Address("db1"), f.pass))
}

// applyFastSettings shortens the policy's delays from the next reload on.
func (f *fleet) applyFastSettings(m *machine) { f.changeConfig(m, fastSettings) }

// changeConfig changes a node's configuration for the next start of the sidecar.
func (f *fleet) changeConfig(m *machine, more map[string]any) {
	f.t.Helper()
	const path = "/etc/resilver/resilver.yaml"
	conf := map[string]any{}
	m.must(yaml.Unmarshal([]byte(m.sh("cat "+path)), &conf))
	merge(conf, more)
	delete(conf["policy"].(map[string]any), "mode")
	text, err := yaml.Marshal(conf)
	m.must(err)
	m.must(m.WriteFile(f.t.Context(), path, "644", string(text)))
}

func lostRow(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	old, began := m.inode(), len(endedRebuilds(m))
	f.breakReplica(1)
	f.checkAfterHeal(m, f.awaitHealed(m, began), old, l)
}

// repairedRow checks that the account that `install` created may repair rows.
func repairedRow(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	for _, most := range []int{100, 0} {
		known := len(endedRebuilds(m))
		f.changeConfig(m, map[string]any{"repair": map[string]any{"max_rows": most}})
		m.sh("systemctl restart resilver")
		f.awaitMembership()
		m.wait("it knows the history again", func() bool { return len(endedRebuilds(m)) == known })
		if most == 0 {
			break
		}
		pid, began := m.show(m.engine.unit, "MainPID"), len(endedRebuilds(m))
		f.breakReplica(1)
		if r := f.awaitHealed(m, began); r.Method != "repair" || m.show(m.engine.unit, "MainPID") != pid {
			f.t.Errorf("healed by %s: %+v", r.Method, r.Repaired)
		}
		f.requireEqualData(l)
	}
}

// reboot checks that the server and the sidecar start automatically.
func reboot(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	known := len(endedRebuilds(m))
	m.powerCycle()
	f.awaitMembership()
	m.wait("it knows the history again", func() bool { return len(endedRebuilds(m)) == known })
	f.requireEqualData(l)
}

// checkFenceUnit checks that the fence process, under the restrictions of its unit, sets a primary read-only that has
// neither its sidecar nor a quorum.
func checkFenceUnit(f *fleet, l *ledger.Writer) {
	primary := f.nodes[0]
	says := func(leased bool) {
		primary.wait("the primary's lease is as policy has it", func() bool {
			out, _ := primary.try("resilver status")
			return strings.Contains(out, "failover: after 10 s") == leased
		})
	}
	others := func(signal string) {
		for _, m := range f.nodes[1:] {
			m.sh("systemctl kill --signal " + signal + " resilver")
		}
	}
	primary.sh("resilver config set policy.failover=auto")
	says(true)
	primary.sh("resilver pause --reason fence && systemctl stop resilver && sleep 8")
	if primary.sql("SELECT @@read_only + 0") != "0" {
		f.t.Error("it is closed without its sidecar")
	}
	others("STOP")
	primary.wait("the fence has closed it", func() bool { return primary.sql("SELECT @@read_only + 0") == "1" })
	others("CONT")
	primary.sh("systemctl start resilver")
	f.awaitMembership()
	primary.sh("resilver config unset policy.failover && resilver resume")
	says(false)
	f.requireEqualData(l)
}

// upgradeDuringClone checks that the running clone completes, and that every sidecar then switches to the new binary. A
// load balancer's health checks must not fail.
func (f *fleet) upgradeDuringClone(l *ledger.Writer, command string) {
	m, refusals := f.nodes[1], f.nodes[0].pollLikeLoadBalancer()
	old, began := m.inode(), len(endedRebuilds(m))
	f.breakReplica(1)
	m.awaitCloning()
	for _, n := range f.nodes {
		n.sh(command)
	}
	f.checkAfterHeal(m, f.awaitHealed(m, began), old, l)
	for _, n := range f.nodes {
		n.wait(n.name+" runs the new program", func() bool {
			out, _ := n.try("journalctl --no-pager --unit resilver.service | grep -c 'msg=watching.*version=v1.2.1'")
			return out != "0"
		})
	}
	if said := refusals(); said != "" {
		f.t.Errorf("load balancers took the primary out: %s", said)
	}
	f.awaitMembership()
	m.wait("it knows the history again", func() bool { return len(endedRebuilds(m)) > began })
	if n := len(endedRebuilds(m)) - began; n != 1 {
		f.t.Errorf("it took %d rebuilds: an upgrade cost a copy", n)
	}
}

// pollLikeLoadBalancer asks ten times a second whether the node is the primary. Like a load balancer, it waits for a
// response, but does not retry a refused connection. The returned function stops it, and reports every failed check.
func (m *machine) pollLikeLoadBalancer() (refusals func() string) {
	m.t.Helper()
	m.sh(`cat > /root/balancer <<'END'
while [ ! -e /root/enough ]; do
	said=$( (exec 3<>/dev/tcp/127.0.0.1/7375 && printf 'GET /primary HTTP/1.0\r\n\r\n' >&3 && timeout 10 cat <&3) 2>&1)
	case "$said" in *'200 OK'*) ;; *) echo "$(date +%T) $said" >> /root/refusals ;; esac
	sleep 0.1
done
END
rm -f /root/enough /root/refusals; nohup bash /root/balancer >/dev/null 2>&1 &`)
	return func() string { return m.sh("touch /root/enough; sleep 0.5; cat /root/refusals 2>/dev/null || true") }
}

// uninstall checks that the server and its replication are unaffected, that it can be restarted, and that the remaining
// files are listed.
func (f *fleet) uninstall(l *ledger.Writer, command string) {
	m := f.nodes[1]
	pid := m.show(m.engine.unit, "MainPID")
	out := m.sh(command)
	for _, kept := range []string{m.staging, stateDir, "/etc/resilver"} {
		if !strings.Contains(out, "rm -r "+kept) {
			f.t.Errorf("%s is not named: %s", kept, out)
		}
	}
	if got := m.show(m.engine.unit, "MainPID"); got != pid {
		f.t.Errorf("the server is process %s, it was %s", got, pid)
	}
	f.checkDropAccounts(m, out)
	f.requireEqualData(l)
	m.sh("systemctl restart " + m.engine.unit)
	m.awaitServer()
	f.requireEqualData(l)
	m.sh("! grep 'already exists' /var/log/mysql/error.log 2>/dev/null") // of a plugin that is loaded twice
	if out := m.sh("systemctl list-units 'resilver*' --no-legend; ls /etc/systemd/system/*.d/resilver.conf /etc/systemd/system/resilver* 2>/dev/null || true"); out != "" {
		f.t.Errorf("left behind: %s", out)
	}
}

// checkDropAccounts runs the command that uninstall has printed, twice. Only resilver's accounts may be dropped, and
// the replica must stay read-only and without errant transactions.
func (f *fleet) checkDropAccounts(m *machine, printed string) {
	f.t.Helper()
	line := regexp.MustCompile(`(?m)^  ` + m.engine.client + ` .*$`).FindString(printed)
	rest := "SELECT user, host FROM mysql.user WHERE user NOT LIKE 'resilver%' ORDER BY 1, 2; SHOW GLOBAL VARIABLES LIKE '%read_only'; " + m.engine.own
	before := m.sql(rest)
	m.sh(line + "\n" + line)
	if left, after := m.sql("SELECT user FROM mysql.user WHERE user LIKE 'resilver%'"), m.sql(rest); left != "" || after != before {
		f.t.Errorf("%q leaves %q; the server had\n%s\nand has\n%s", line, left, before, after)
	}
}
