// Package xtrabackuptest gives tests stand-ins for Percona's xtrabackup and xbstream, which Debian does not package.
// The programs in testdata say what they imitate. It imports no other package of this module.
package xtrabackuptest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const importPath = "resilver/healing/clone/method/xtrabackuptest"

// Install puts xtrabackup, xbstream and my_print_defaults into dir. release is the version that xtrabackup reports.
// mariaBin is the directory of MariaDB's programs.
func Install(t *testing.T, dir, release, mariaBin string) {
	t.Helper()
	goTool(t, "build", "-ldflags", "-X main.release="+release+" -X main.mbstream="+filepath.Join(mariaBin, "mbstream"),
		"-o", dir+"/", importPath+"/testdata/xtrabackup", importPath+"/testdata/xbstream")

	script := "#!/bin/sh\nexec " + filepath.Join(mariaBin, "my_print_defaults") + " \"$@\"\n"
	if err := os.WriteFile(filepath.Join(dir, "my_print_defaults"), []byte(script), 0o755); err != nil { //nolint:gosec // mysqld's user runs it
		t.Fatal(err)
	}
}

var accountBlock = regexp.MustCompile("(?s)\n## XtraBackup\n.*?```sql\n(.*?);\\s*```")

// AccountStatements returns the SQL statements from docs/rebuild.md that create XtraBackup's database account, with
// user as the account's name.
func AccountStatements(t *testing.T, user string) []string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(goTool(t, "list", "-m", "-f", "{{.Dir}}"), "docs", "rebuild.md"))
	if err != nil {
		t.Fatal(err)
	}

	match := accountBlock.FindSubmatch(page)
	if match == nil {
		t.Fatal("docs/rebuild.md has no statements for XtraBackup's account")
	}
	return strings.Split(strings.ReplaceAll(string(match[1]), "'mysql'@", "'"+user+"'@"), ";")
}

func goTool(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("go %s: %v\n%s", args[0], err, out)
	}
	return strings.TrimSpace(string(out))
}
