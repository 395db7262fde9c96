//go:build proof

package systemd

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"resilver/cmd/resilver-lab/ledger"
)

// replaceCA follows the manual to give one node after another new keys and a new password. The cluster must be able to
// heal throughout.
func replaceCA(f *fleet, l *ledger.Writer) {
	page, err := os.ReadFile("../../../../docs/certificates.md")
	f.must(err)
	_, steps, _ := strings.Cut(string(page), "\n## Rotate the CA\n")
	_, steps, _ = strings.Cut(steps, "```\n")
	steps, _, _ = strings.Cut(steps, "```\n")
	path := "PATH=" + buildPrograms(f.t) + string(os.PathListSeparator) + os.Getenv("PATH")
	for line := range strings.Lines(steps) {
		line = strings.TrimPrefix(line, "bin/") // the test builds the program elsewhere

		cmd := exec.CommandContext(f.t.Context(), "sh", "-ec", line) //nolint:gosec // of the manual
		cmd.Dir, cmd.Env = f.authority, append(os.Environ(), path)
		if out, err := cmd.CombinedOutput(); err != nil {
			f.t.Fatalf("%s: %v\n%s", line, err, out)
		}
		if !strings.Contains(line, "--renew") {
			continue
		}
		for _, m := range f.nodes {
			m.must(m.CopyFromHost(f.t.Context(), filepath.Join(f.authority, m.name+".bundle"), "/root/"))
			m.sh("resilver install /root/" + m.name + ".bundle --no-doctor")
			f.awaitMembership()
		}
	}
	f.nodes[0].sh("resilver node key --new")
	if out := f.nodes[1].sh("resilver node list"); strings.Count(out, "alive") != len(f.nodes) {
		f.t.Errorf("the cluster is %s", out)
	}
	f.requireEqualData(l)
}
