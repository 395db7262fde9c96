package archtest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// opensByPath matches calls that open a file by its path. harmlessOpen matches the lines that may do so, because they
// open a file in /proc, a directory, or a file that they create.
var (
	opensByPath  = regexp.MustCompile(`\b(os\.(Open|Create|Truncate)|(os|root|area|dir)\.(ReadFile|WriteFile)|\w+\.(OpenFile|OpenRoot)|tls\.LoadX509KeyPair)\(`)
	harmlessOpen = regexp.MustCompile(`"/proc/|\bPath\(pid, |O_DIRECTORY|\+ "/\."|O_EXCL|O_PATH`)
)

// exemptSources only open files in state_dir or /run, which only root can write to, or are the simulated mysqld.
var exemptSources = []string{"watchdog/mysql/mysqlsim/", "watchdog/sys/statedir/", "healing/rebuild/journal/", "healing/topology/fence/", "healing/clone/donor/record.go", "healing/node/mysqld/wiped.go", "healing/rebuild/swap_start.go",
	"healing/node/mysqld/readonlystart.go", "healing/node/service/supervisor_api.go", "healing/node/service/systemd_hold.go"}

// TestServerFilesAreOpenedWithSafefile checks that code that works in a server's directories opens files with
// watchdog/sys/safefile, which does not block on a FIFO and detects hard links.
func TestServerFilesAreOpenedWithSafefile(t *testing.T) {
	tree := os.DirFS(filepath.Join("..", "..", ".."))
	for _, dir := range []string{"healing", "watchdog/mysql", "watchdog/sys"} {
		err := fs.WalkDir(tree, dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.Contains(path, "/testdata/") || strings.Contains(path, "/xtrabackuptest/") || strings.Contains(path, "/storetest/") ||
				slices.ContainsFunc(exemptSources, func(own string) bool { return strings.HasPrefix(path, own) }) {
				return err
			}
			text, err := fs.ReadFile(tree, path)
			for line := range strings.Lines(string(text)) {
				if opensByPath.MatchString(line) && !harmlessOpen.MatchString(line) {
					t.Errorf("%s: use watchdog/sys/safefile in place of %s", path, strings.TrimSpace(line))
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
