//go:build proof

package systemd

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"resilver/cmd/internal/version"
)

// TestPackageUpgradesPreviousRelease checks that both package managers take this tree's packages for an upgrade of
// the previous release's, and that a running sidecar of that release changes to the new binary.
func TestPackageUpgradesPreviousRelease(t *testing.T) {
	t.Parallel()
	oldDeb, oldRPM := makePackages(t, checkOut(t, version.PreviousRelease))
	newDeb, newRPM := makePackages(t, repository)

	rpmVersion := func(path string) string {
		return runRPM(t, "--query", "--package", path, "--queryformat", "%{VERSION}")
	}
	comparison := fmt.Sprintf("%%{lua:print(rpm.vercmp(%q, %q))}", rpmVersion(newRPM), rpmVersion(oldRPM))
	if got := runRPM(t, "--eval", comparison); got != "1\n" {
		t.Errorf("%s is %s, want 1", comparison, got)
	}

	m := startStockMachine(t)
	m.must(m.CopyFromHost(t.Context(), oldDeb, "/root/old.deb"))
	m.must(m.CopyFromHost(t.Context(), newDeb, "/root/new.deb"))
	m.sh("dpkg --install /root/old.deb")
	configureLoneSidecar(m)
	m.sh("systemctl start resilver.service && resilver status")

	m.sh("apt-get --yes install /root/new.deb") // which refuses a downgrade

	installed := strings.Fields(m.sh("resilver version"))[1]
	if number, _, _ := strings.Cut(version.String(), "+"); !strings.HasPrefix(installed, number) {
		t.Errorf("the binary has version %s, want %s", installed, number)
	}
	if got, want := m.sh("dpkg-query --show --showformat '${Version}' resilver"), strings.ReplaceAll(installed, "-", "~"); got != want {
		t.Errorf("the package has version %s, want %s", got, want)
	}
	m.wait("the sidecar runs the new binary", func() bool {
		out, _ := m.try("journalctl --no-pager --unit resilver.service | grep msg=watching")
		return strings.Contains(out, "version="+installed)
	})
	m.sh("resilver status")
}

// checkOut clones the repository at a commit, and returns the clone's directory.
func checkOut(t *testing.T, commit string) string {
	t.Helper()
	dir := t.TempDir()
	for _, args := range [][]string{
		{"clone", "--quiet", "--no-checkout", repository, dir},
		{"-C", dir, "checkout", "--quiet", commit},
	} {
		if out, err := exec.CommandContext(t.Context(), "git", args...).CombinedOutput(); err != nil {
			t.Fatalf("git %v: %v\n%s", args, err, out)
		}
	}
	return dir
}
