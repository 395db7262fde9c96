//go:build proof

package systemd

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const repository = "../../../.."

// buildPackages builds this tree's packages with the given version.
func buildPackages(t *testing.T, version string) (deb, rpm string) {
	t.Helper()
	return makePackages(t, repository, "VERSION="+version)
}

// makePackages builds the packages of a checkout for this machine's architecture, as a user does.
func makePackages(t *testing.T, checkout string, variables ...string) (deb, rpm string) {
	t.Helper()
	dir := t.TempDir()
	args := append([]string{"-C", checkout, "packages", "ARCHS=amd64", "DIST=" + dir}, variables...)
	if out, err := exec.CommandContext(t.Context(), "make", args...).CombinedOutput(); err != nil {
		t.Fatalf("make packages: %v\n%s", err, out)
	}
	for end, path := range map[string]*string{"deb": &deb, "rpm": &rpm} {
		found, err := filepath.Glob(filepath.Join(dir, "*."+end))
		if err != nil || len(found) != 1 {
			t.Fatalf("packages: %v %v", found, err)
		}
		*path = found[0]
	}
	return deb, rpm
}

// packagedFiles are the executable files and units that a package installs.
var packagedFiles = []string{"/usr/bin/resilver", "/usr/lib/systemd/system/resilver.service", "/usr/lib/systemd/system/resilver-finish.service", "/usr/lib/systemd/system/resilver-fence.service", "/usr/lib/systemd/system/resilver-proxysql.service"}

// documentation samples the manual, man pages and completions of both package formats.
var documentation = []string{
	"/usr/share/doc/resilver/README.md",
	"/usr/share/doc/resilver/CHANGELOG.md",
	"/usr/share/doc/resilver/docs/configuration.md",
	"/usr/share/doc/resilver/docs/page.png",
	"/usr/share/doc/resilver/deploy/haproxy/haproxy.cfg",
	"/usr/share/man/man1/resilver.1.gz",
	"/usr/share/man/man1/resilver-config-set.1.gz",
	"/usr/share/bash-completion/completions/resilver",
	"/usr/share/fish/vendor_completions.d/resilver.fish",
}

// TestPackage checks that installing the package touches no server and starts nothing, that a running sidecar switches
// to an upgraded binary, and that removal needs resilver's consent.
func TestPackage(t *testing.T) {
	t.Parallel()
	first, rpm := buildPackages(t, "v1.2.0")
	next, _ := buildPackages(t, "1.2.0+12.gabc12345")
	t.Run("RPM", func(t *testing.T) { checkRPMContents(t, rpm) })
	m := startStockMachine(t)
	m.must(m.CopyFromHost(t.Context(), first, "/root/first.deb"))
	m.must(m.CopyFromHost(t.Context(), next, "/root/next.deb"))

	const server = "systemctl show --property MainPID,NRestarts,DropInPaths,NeedDaemonReload mariadb.service mariadb.socket; find /etc/mysql /etc/systemd ! -type d | xargs ls -ld"
	before := m.sh(server)
	m.sh("dpkg --install /root/first.deb")
	m.sh("ls " + strings.Join(packagedFiles, " ") + " /usr/share/doc/resilver/resilver.example.yaml /usr/share/doc/resilver/prometheus/resilver.rules.yml /usr/share/doc/resilver/grafana/resilver.json /usr/share/doc/resilver/NOTICES")
	m.sh("ls -L /usr/share/zsh/vendor-completions/_resilver " + strings.Join(documentation, " "))
	m.sh("zgrep -i switchover /usr/share/man/man1/resilver-switch.1.gz")
	m.sh("bash -c '. /usr/share/bash-completion/completions/resilver && complete -p resilver'")
	if got := m.sh("getent passwd resilver-donor"); !strings.HasSuffix(got, ":/nonexistent:/usr/sbin/nologin") {
		t.Errorf("the user is %s", got)
	}
	m.sh("systemctl start resilver.service") // there is no configuration yet
	if got := m.show("resilver.service", "ActiveState --property ConditionResult"); !strings.Contains(got, "inactive") || !strings.Contains(got, "no") {
		t.Errorf("the sidecar is %s", got)
	}
	if out, _ := m.try("systemctl is-enabled resilver.service resilver-finish.service"); out != "disabled\ndisabled" {
		t.Errorf("the units are %s", out)
	}

	configureLoneSidecar(m)
	m.sh("systemctl start resilver.service && resilver status")
	m.sh("dpkg --install /root/next.deb")
	m.wait("the sidecar is the new one", func() bool {
		out, _ := m.try("journalctl --no-pager --unit resilver.service | grep -c 'msg=watching.*version=1.2.0+12.gabc12345'")
		return out == "1" && m.show("resilver.service", "ActiveState") == "active"
	})
	if got := m.show("resilver.service", "NRestarts"); got != "1" { // 0 after a restart by the package
		t.Errorf("it was started again %s times by systemd", got)
	}
	followsProxySQLManual(m)
	m.sh("systemctl stop resilver.service")
	if after := m.sh(server); after != before {
		t.Errorf("the server was\n%s\nand is\n%s", before, after)
	}
	checkPackageRemoval(m)
}

// checkPackageRemoval checks that removal first takes away mysqld's dependency on resilver, and is refused during a
// rebuild.
func checkPackageRemoval(m *machine) {
	m.must(m.CopyFromHost(m.t.Context(), deploy+"/mysql.service.d", "/etc/systemd/system/"))
	m.sh("systemctl enable --now resilver.service; touch /var/lib/resilver/journal.json")
	if out, code := m.try("dpkg --remove resilver"); code == 0 || !strings.Contains(out, "has an unfinished rebuild") {
		m.t.Errorf("removed in the middle of a rebuild: %s", out)
	}
	m.sh("ls " + strings.Join(packagedFiles, " "))
	m.sh("rm /var/lib/resilver/journal.json; dpkg --remove resilver")
	for _, path := range slices.Concat(packagedFiles, documentation) {
		if _, code := m.try("ls " + path); code == 0 {
			m.t.Errorf("%s is still there", path)
		}
	}
	if got := m.show("resilver.service", "ActiveState"); got != "inactive" {
		m.t.Errorf("the sidecar is %s", got)
	}
	m.sh("ls /etc/resilver/resilver.yaml /var/lib/resilver && systemctl restart " + unit)
	m.awaitServer()
	m.sh("dpkg --purge resilver")
	m.sh("rm -r /etc/resilver/ca.key /etc/resilver/db1 && rmdir /etc/resilver") // the authority that was made there stays
	if left := m.sh("find /etc/resilver " + stateDir + " 2>/dev/null || true"); left != "" {
		m.t.Errorf("a purge leaves %s", left)
	}
}

// checkRPMContents inspects the rpm, which this system cannot install.
func checkRPMContents(t *testing.T, path string) {
	ask := func(args ...string) string {
		return runRPM(t, append([]string{"--query", "--package", path}, args...)...)
	}
	if got := ask("--queryformat", "%{VERSION} %{ARCH}"); got != "1.2.0 x86_64" {
		t.Errorf("it is %s", got)
	}
	files, scripts := ask("--list"), ask("--scripts")
	for _, want := range slices.Concat(packagedFiles, documentation, []string{"/usr/share/zsh/site-functions/_resilver"}) {
		if !strings.Contains(files, want+"\n") {
			t.Errorf("it lacks %s:\n%s", want, files)
		}
	}
	for _, name := range []string{"check-peers", "installed", "remove", "removed"} {
		text, err := os.ReadFile("../../../../deploy/packages/" + name + ".sh")
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(scripts, strings.TrimSpace(string(text))) {
			t.Errorf("it lacks the script %s:\n%s", name, scripts)
		}
	}
}

// runRPM returns the output of the rpm command.
func runRPM(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "rpm", args...).Output()
	if err != nil {
		t.Fatalf("rpm %v: %v", args, err)
	}
	return string(out)
}
