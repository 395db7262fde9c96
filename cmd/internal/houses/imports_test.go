package houses

import (
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// free are the packages that all may import; they import only each other.
var free = []string{
	"config/secret", "config/size", "config/quote", "watchdog/state", "watchdog/series",
	"watchdog/admin/unixhttp", "healing/asuser", "healing/regular", "healing/retry", "gossip/connlimit",
}

// may has what else of ours each other package may import: imports go down, or to watchdog,
// and sideways only as listed. A name that ends in * stands for all that begin so.
var may = map[string][]string{
	"config":                     {},
	"config/quote/quotetest":     {},
	"watchdog":                   {"config"},
	"watchdog/watchdogtest":      {"watchdog"},
	"watchdog/series/seriestest": {},
	"watchdog/replica":           {"watchdog", "watchdog/replica/rowlog"},
	"watchdog/replica/rowlog":    {},
	"watchdog/admin":             {"watchdog"},
	"watchdog/web":               {"watchdog", "watchdog/admin"},
	"watchdog/checkup":           {"watchdog", "watchdog/admin", "healing/statedir"},
	"watchdog/events":            {"watchdog", "healing/statedir"},
	"healing":                    {"watchdog", "healing/rebuild", "healing/survey", "healing/datadir", "healing/journal"},
	"healing/rebuild":            {"watchdog", "watchdog/replica", "healing/*"},
	"healing/boot": {"watchdog", "healing/journal", "healing/mysqld", "healing/datadir", "healing/place",
		"healing/service", "healing/statedir"},
	"healing/compare":             {"watchdog", "watchdog/replica", "healing/gtids"},
	"healing/compare/comparetest": {"watchdog", "watchdog/replica"},
	"healing/repair": {"watchdog", "watchdog/replica", "healing/compare", "healing/datadir", "healing/gtids",
		"healing/mysqld"},
	"healing/scan": {"watchdog", "watchdog/replica", "healing/compare", "healing/datadir", "healing/layout",
		"healing/mysqld", "healing/repair", "healing/statedir"},
	"healing/survey": {"watchdog", "watchdog/replica", "healing/mysqld", "healing/layout", "healing/gtids",
		"healing/archive", "healing/binlog", "healing/datadir", "healing/place", "healing/method",
		"healing/private", "healing/statedir", "watchdog/replica/rowlog"},
	"healing/journal": {"watchdog", "watchdog/replica", "healing/archive", "healing/datadir", "healing/place",
		"healing/service", "healing/statedir"},
	"healing/journal/journaltest": {"watchdog", "healing/journal", "healing/datadir", "healing/place", "healing/layout"},
	"healing/mysqld": {"watchdog", "watchdog/replica", "watchdog/replica/rowlog", "healing/binlog", "healing/datadir",
		"healing/place", "healing/gtids", "healing/private", "healing/service", "healing/statedir"},
	"healing/layout":    {"watchdog", "healing/datadir", "healing/place", "healing/service"},
	"healing/census":    {"watchdog", "watchdog/replica", "healing/gtids"},
	"healing/dataless":  {"watchdog", "watchdog/replica", "healing/archive", "healing/binlog", "healing/gtids", "healing/mysqld", "healing/statedir"},
	"healing/retention": {"watchdog"},
	"healing/recovery":  {"watchdog", "healing/mysqld"},
	"healing/witness": {"watchdog", "healing/binlog", "healing/datadir", "healing/gtids", "healing/mysqld",
		"healing/service", "healing/statedir", "watchdog/replica/rowlog"},
	"healing/threads":   {"watchdog", "watchdog/replica", "healing/statedir"},
	"healing/promotion": {"watchdog"},
	"healing/role":      {"watchdog", "healing/fence", "healing/promotion", "healing/service"},
	"healing/fence":     {"watchdog", "healing/service", "healing/statedir"},
	"healing/accounts":  {"watchdog", "watchdog/replica", "healing/journal", "healing/statedir"},
	"healing/gtids":     {"watchdog"},
	"healing/statedir":  {},
	"healing/archive": {"watchdog", "watchdog/replica", "watchdog/replica/rowlog", "healing/binlog", "healing/datadir",
		"healing/gtids"},
	"healing/binlog": {"watchdog/replica/rowlog"},
	"healing/donor": {"watchdog", "watchdog/replica", "healing/private", "healing/service", "healing/tool",
		"healing/transfer"},
	"healing/method":       {"watchdog/replica", "healing/private", "healing/tool", "healing/transfer"},
	"healing/private":      {"watchdog/replica"},
	"healing/tool":         {"healing/private"},
	"healing/transfer":     {},
	"healing/place":        {"healing/datadir"},
	"healing/datadir":      {},
	"healing/service":      {},
	"healing/crash":        {"healing", "healing/*", "watchdog", "watchdog/replica"},
	"gossip":               {"watchdog"},
	"gossip/lease":         {"watchdog", "healing/statedir"},
	"gossip/peer":          {"watchdog"},
	"gossip/peer/peertest": {},
	"cmd/resilver":         {"*"},
	lab:                    {"*"},
	internal:               {"*"},
	"deploy":               {},
}

// Houses that count as one, with all that lies below them. Nothing else may import the lab.
const (
	internal = "cmd/internal"
	lab      = "cmd/resilver-lab"
)

// allows says that house may import another.
func allows(house, other string) bool {
	return slices.Contains(free, other) || slices.ContainsFunc(may[house], func(name string) bool {
		below, all := strings.CutSuffix(name, "*")
		return name == other || all && strings.HasPrefix(other, below)
	})
}

func TestAllows(t *testing.T) {
	for pair, want := range map[[2]string]bool{
		{"config", "config/secret"}: true, {"config", "watchdog"}: false, {"config/size", "config"}: false, {"watchdog", "config"}: true,
		{"healing/rebuild", "healing/place"}: true, {"healing/rebuild", "gossip"}: false, {internal, "gossip"}: true,
	} {
		if allows(pair[0], pair[1]) != want {
			t.Errorf("%s may import %s: %v, want %v", pair[0], pair[1], !want, want)
		}
	}
}

// TestImportsGoDownOrToWatchdog holds what every package really imports against the table,
// and that it says what it is for: no page of the manual does.
func TestImportsGoDownOrToWatchdog(t *testing.T) {
	for _, house := range slices.AppendSeq(slices.Clone(free), maps.Keys(may)) {
		if _, err := os.Stat(filepath.Join("..", "..", "..", house)); err != nil {
			t.Errorf("%s is in the table, but there is no such house: %v", house, err)
		}
	}
	out, err := exec.CommandContext(t.Context(), "go", "list", "-json=ImportPath,Imports,Doc", "resilver/...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p struct {
			ImportPath, Doc string
			Imports         []string
		}
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		if p.Doc == "" {
			t.Errorf("%s has no package comment", p.ImportPath)
		}
		checkImports(t, strings.TrimPrefix(p.ImportPath, "resilver/"), p.Imports)
	}
}

func checkImports(t *testing.T, name string, imports []string) {
	t.Helper()
	house := name
	for _, whole := range []string{internal, lab} {
		if strings.HasPrefix(name, whole) {
			house = whole
		}
	}
	if _, known := may[house]; !known && !slices.Contains(free, house) {
		t.Errorf("%s is not in the table", name)
	}
	for _, imported := range imports {
		switch ours, is := strings.CutPrefix(imported, "resilver/"); {
		case is && !allows(house, ours):
			t.Errorf("%s imports %s, which the table does not allow", name, ours)
		case is && house != lab && strings.HasPrefix(ours, lab):
			t.Errorf("%s imports %s: the lab is no part of the product", name, ours)
		}
	}
}
