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

// way is how resilver comes to three machines whose servers only replicate.
type way struct {
	suite  string
	engine engine
	// bring brings the program, and returns what it is called there.
	bring func(*fleet) string
	// upgrade is the command that brings the next version, v1.2.1.
	upgrade string
	remove  string // the command that takes it off again
	first   []part
	more    []part
	last    []part // once it is taken off a node
}

// TestSetupBookworm: the program is copied beside its bundle, and a package replaces
// it later.
func TestSetupBookworm(t *testing.T) {
	fromNothing(t, way{suite: "bookworm", engine: mariadb, bring: byCopy, upgrade: "dpkg --install /root/next.deb", remove: "dpkg --remove resilver", first: []part{{"Fence", fence}, {"ComeAndGo", comeAndGo}}})
}

// TestSetupTrixie: a package brings it, and db2 has its data where systemd and a shell
// would read something else into the path.
func TestSetupTrixie(t *testing.T) {
	fromNothing(t, way{suite: "trixie", engine: mariadb, bring: byPackage, upgrade: "dpkg --install /root/next.deb", remove: "dpkg --remove resilver", more: []part{
		{"StoppedServerSleeps", sleeps},
		{"DeadServer", deadServer},
		{"NewAuthority", newAuthority},
	}})
}

// TestSetupMySQL: it is built from a clone that is gone afterwards.
func TestSetupMySQL(t *testing.T) {
	fromNothing(t, way{suite: "mysql", engine: mysql, bring: byMake, upgrade: "mv /root/next /usr/local/bin/resilver", remove: "resilver uninstall", more: []part{{"StockServerJoins", stockJoins}, {"StoppedServerSleeps", sleeps}}, last: []part{{"MySQL80", mysql80}}})
}

// fromNothing goes to a protected cluster in a few commands, and back again.
func fromNothing(t *testing.T, w way) {
	t.Parallel()
	f := newFleet(t, w.suite, w.engine)
	f.setup(w.bring(f))
	l := f.startLoad()
	ends := []part{
		{"UpgradeInMidCopy", func(f *fleet, l *ledger.Writer) { f.upgradeInMidCopy(l, w.upgrade) }},
		{"Uninstall", func(f *fleet, l *ledger.Writer) { f.uninstall(l, w.remove) }},
	}
	for _, part := range slices.Concat(w.first, []part{{"RepairedRow", repairedRow}, {"LostRow", lostRow}, {"Reboot", reboot}}, w.more, ends, w.last) {
		if !t.Run(part.name, func(t *testing.T) { part.test(f.in(t), l) }) {
			return
		}
	}
}

// send copies a file of this machine to all nodes.
func (f *fleet) send(from, to string) {
	f.t.Helper()
	for _, m := range f.nodes {
		m.must(m.Copy(f.t.Context(), from, to))
	}
}

// byCopy leaves the program in root's home.
func byCopy(f *fleet) string {
	f.send(filepath.Join(programs(f.t), "resilver"), "/root/resilver")
	next, _ := pack(f.t, "v1.2.1")
	f.send(next, "/root/next.deb")
	return "./resilver"
}

func byPackage(f *fleet) string {
	first, _ := pack(f.t, "v1.2.0")
	next, _ := pack(f.t, "v1.2.1")
	f.send(first, "/root/first.deb")
	f.send(next, "/root/next.deb")
	for _, m := range f.nodes {
		m.sh("dpkg --install /root/first.deb")
	}
	return "resilver"
}

// byMake clones the repository, installs from there, and removes the clone.
func byMake(f *fleet) string {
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

// setup is what the README says: one command anywhere, and one on each node.
func (f *fleet) setup(program string) {
	f.t.Helper()
	bin, dir := programs(f.t), f.t.TempDir()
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
		m.must(m.Copy(f.t.Context(), filepath.Join(dir, m.name+".bundle"), "/root/"))
	}
	f.refuses(program, dir)
	for i, m := range f.nodes {
		if i == len(f.nodes)-1 {
			f.refusesSecondPrimary(m, program)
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
		m.answers()
	}
	f.t.Logf("%d commands, no question, %.0f s", 1+2*len(f.nodes), time.Since(began).Seconds())
	for _, m := range f.nodes {
		if out := m.sh("cd /root && resilver install " + m.name + ".bundle --no-doctor"); !strings.Contains(out, "nothing to change") {
			f.t.Errorf("%s, once more: %s", m.name, out)
		}
	}
	f.settings()
	for _, m := range f.nodes {
		f.quicken(m)
		m.sh("systemctl reload resilver")
	}
	f.together()
}

// refuses: bad input is named before anything is changed.
func (f *fleet) refuses(program, dir string) {
	f.t.Helper()
	m := f.nodes[1]
	before := m.sh("ls -lR /etc | md5sum")
	m.must(m.Copy(f.t.Context(), filepath.Join(dir, "db3.bundle"), "/root/"))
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
	f.refusesPositions(m, program)
	if m.sh("ls -lR /etc | md5sum") != before {
		f.t.Error("something was changed")
	}
}

// refusesPositions: a replica that follows by file and position is refused, and what
// is printed then ends that.
func (f *fleet) refusesPositions(m *machine, program string) {
	f.t.Helper()
	m.sql(f.engine.byPosition)
	out, code := m.try("cd /root && " + program + " install db2.bundle")
	if code == 0 || !strings.Contains(out, "does not use GTIDs to replicate") {
		f.t.Errorf("a replica without GTIDs: %d %s", code, out)
	}
	_, cure, _ := strings.Cut(out, "first run on this replica: ")
	m.sql(cure)
}

// refusesSecondPrimary: once the primary's sidecar has opened its server, one that follows
// nobody is in everybody's way.
func (f *fleet) refusesSecondPrimary(m *machine, program string) {
	f.t.Helper()
	primary := f.nodes[0]
	primary.wait("the primary is open", func() bool { return primary.sql("SELECT @@read_only + 0") == "0" })
	m.sql("STOP REPLICA; RESET REPLICA ALL")
	if out, code := m.try("cd /root && " + program + " install " + m.name + ".bundle"); code == 0 || !strings.Contains(out, "db1 is the primary") {
		f.t.Errorf("a second primary: %d %s", code, out)
	}
	m.sql(fmt.Sprintf(f.engine.follow, f.net.Address("db1"), f.pass))
}

// quicken shortens the times of the policy, once the file is read anew.
func (f *fleet) quicken(m *machine) { f.alter(m, quick) }

// alter changes a node's configuration, for the next start of the sidecar.
func (f *fleet) alter(m *machine, more map[string]any) {
	f.t.Helper()
	const path = "/etc/resilver/resilver.yaml"
	conf := map[string]any{}
	m.must(yaml.Unmarshal([]byte(m.sh("cat "+path)), &conf))
	merge(conf, more)
	delete(conf["policy"].(map[string]any), "mode")
	text, err := yaml.Marshal(conf)
	m.must(err)
	m.must(m.Write(f.t.Context(), path, "644", string(text)))
}

func lostRow(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	old, began := m.inode(), len(records(m))
	f.breaks(1)
	f.whole(m, f.healed(m, began), old, l)
}

// repairedRow: the account that install has made may replace single rows.
func repairedRow(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	for _, most := range []int{100, 0} {
		known := len(records(m))
		f.alter(m, map[string]any{"repair": map[string]any{"max_rows": most}})
		m.sh("systemctl restart resilver")
		f.together()
		m.wait("it knows the history again", func() bool { return len(records(m)) == known })
		if most == 0 {
			break
		}
		pid, began := m.show(m.engine.unit, "MainPID"), len(records(m))
		f.breaks(1)
		if r := f.healed(m, began); r.Method != "repair" || m.show(m.engine.unit, "MainPID") != pid {
			f.t.Errorf("healed by %s: %+v", r.Method, r.Repaired)
		}
		f.equal(l)
	}
}

// reboot: server and sidecar come up by themselves.
func reboot(f *fleet, l *ledger.Writer) {
	m := f.nodes[1]
	known := len(records(m))
	m.cut()
	f.together()
	m.wait("it knows the history again", func() bool { return len(records(m)) == known })
	f.equal(l)
}

// fence: within the limits of its unit it closes a primary that has neither its sidecar nor a majority.
func fence(f *fleet, l *ledger.Writer) {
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
	f.together()
	primary.sh("resilver config unset policy.failover && resilver resume")
	says(false)
	f.equal(l)
}

// upgradeInMidCopy: the copy under way goes on to its end, and then every sidecar
// changes to the new program. A load balancer that asks for the primary notices nothing.
func (f *fleet) upgradeInMidCopy(l *ledger.Writer, command string) {
	m, refusals := f.nodes[1], f.nodes[0].balanced()
	old, began := m.inode(), len(records(m))
	f.breaks(1)
	m.copying()
	for _, n := range f.nodes {
		n.sh(command)
	}
	f.whole(m, f.healed(m, began), old, l)
	for _, n := range f.nodes {
		n.wait(n.name+" runs the new program", func() bool {
			out, _ := n.try("journalctl --no-pager --unit resilver.service | grep -c 'msg=watching.*version=v1.2.1'")
			return out != "0"
		})
	}
	if said := refusals(); said != "" {
		f.t.Errorf("load balancers took the primary out: %s", said)
	}
	f.together()
	m.wait("it knows the history again", func() bool { return len(records(m)) > began })
	if n := len(records(m)) - began; n != 1 {
		f.t.Errorf("it took %d rebuilds: an upgrade cost a copy", n)
	}
}

// balanced asks a node ten times a second whether it is the primary, as a load balancer
// does, which waits for an answer but not for somebody to listen. It returns what ends
// that and tells of each other answer than yes.
func (m *machine) balanced() (refusals func() string) {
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

// uninstall: neither the server nor its replication notices, and it can be
// restarted; what stays is named.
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
	f.dropsAccounts(m, out)
	f.equal(l)
	m.sh("systemctl restart " + m.engine.unit)
	m.answers()
	f.equal(l)
	m.sh("! grep 'already exists' /var/log/mysql/error.log 2>/dev/null") // of a plugin that is loaded twice
	if out := m.sh("systemctl list-units 'resilver*' --no-legend; ls /etc/systemd/system/*.d/resilver.conf /etc/systemd/system/resilver* 2>/dev/null || true"); out != "" {
		f.t.Errorf("left behind: %s", out)
	}
}

// dropsAccounts runs the line that uninstall has printed, twice: resilver's accounts go and no
// others, the replica stays closed, and has no transaction of its own.
func (f *fleet) dropsAccounts(m *machine, printed string) {
	f.t.Helper()
	line := regexp.MustCompile(`(?m)^  ` + m.engine.client + ` .*$`).FindString(printed)
	rest := "SELECT user, host FROM mysql.user WHERE user NOT LIKE 'resilver%' ORDER BY 1, 2; SHOW GLOBAL VARIABLES LIKE '%read_only'; " + m.engine.own
	before := m.sql(rest)
	m.sh(line + "\n" + line)
	if left, after := m.sql("SELECT user FROM mysql.user WHERE user LIKE 'resilver%'"), m.sql(rest); left != "" || after != before {
		f.t.Errorf("%q leaves %q; the server had\n%s\nand has\n%s", line, left, before, after)
	}
}
