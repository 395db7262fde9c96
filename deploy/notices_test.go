package deploy

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/sys/testtier"
)

// notLinked are modules of go.mod that are in no program: those of tests, and of other
// systems.
var notLinked = []string{
	"github.com/anishathalye/porcupine", "go.uber.org/goleak", "pgregory.net/rapid",
	"github.com/inconshreveable/mousetrap",
	// Only the man page generator uses these.
	"github.com/cpuguy83/go-md2man/v2", "github.com/russross/blackfriday/v2",
}

// TestNotices: the packages carry the licence of every module that is linked in.
func TestNotices(t *testing.T) {
	testtier.Integration(t)
	cmd := exec.CommandContext(t.Context(), "sh", "deploy/packages/notices.sh")
	cmd.Dir = ".."
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	wanted, err := os.ReadFile("../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	for _, module := range regexp.MustCompile(`(?m)^\t(\S+) v`).FindAllStringSubmatch(string(wanted), -1) {
		if has := strings.Contains(string(out), "\n======== "+module[1]+" v"); has == slices.Contains(notLinked, module[1]) {
			t.Errorf("%s: among the notices %v", module[1], has)
		}
	}
}
