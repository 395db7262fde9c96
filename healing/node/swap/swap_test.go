package swap

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/testtier"
)

// layout is where a server has its files.
type layout struct{ mountPoint, externalLogs, externalDataHome, externalTablespaces bool }

// layouts are all that there are; the system tablespace lies elsewhere only where logs do.
func layouts() (all []layout) {
	for _, mount := range []bool{false, true} {
		all = append(all, layout{mountPoint: mount}, layout{mountPoint: mount, externalLogs: true}, layout{mountPoint: mount, externalLogs: true, externalDataHome: true}, layout{mountPoint: mount, externalTablespaces: true})
	}
	return all
}

// node is a server's files, each of which says whose it is, and its journal.
type node struct {
	t            *testing.T
	base         string
	staging      datadir.StagingArea
	dirs         []ManagedDir
	journal      []byte
	atCrashPoint func() // at every point
}

const foreign = "foreign"

// newNode has old data in service, and a copy beside them. That a datadir is mounted does not
// matter once its place is known.
func newNode(t *testing.T, l layout) *node {
	n := &node{t: t, base: tempDirInMemory(t)}
	live := n.path("mysql")
	newDatadir(t, live, "old")
	dir, err := datadir.Inspect(live)
	must(t, err)
	if n.staging = (datadir.StagingArea{Live: dir, Root: live + ".resilver"}); l.mountPoint {
		n.staging = datadir.StagingAreaInside(dir)
		n.dirs = []ManagedDir{WholeDatadir(n.staging)}
		n.replaceFile("mysql/lost+found/1", foreign)
		n.replaceFile("mysql/.snapshot", foreign)
	}
	must(t, n.staging.Prepare())
	newDatadir(t, n.staging.Path(datadir.NameNew), "new")
	for _, name := range []string{"bin.index", "bin.2"} {
		n.replaceFile(filepath.Join(strings.TrimPrefix(n.staging.Path(datadir.NameNew), n.base), name), "new")
	}
	logs := "mysql"
	if l.externalLogs {
		logs = "logs"
		n.replaceFile("logs/error.log", foreign)
	}
	n.replaceFile(logs+"/bin.index", "old")
	n.replaceFile(logs+"/bin.1", "old")
	own := serverPatterns
	if l.externalDataHome {
		own = append([]string{"ibdata1"}, own...)
		must(t, os.Rename(n.path("mysql/ibdata1"), n.path("logs/ibdata1")))
	}
	if l.externalLogs {
		part, err := Find(n.staging, n.path("logs"), own)
		must(t, err)
		n.dirs = append(n.dirs, part)
	}
	var wanted []string
	if l.externalTablespaces {
		n.replaceFile("far/a/both.ibd", "old")
		n.replaceFile("far/a/theirs.ibd", foreign)
		n.replaceFile("far/b/gone.ibd", "old")
		wanted = []string{n.path("far/a/both.ibd"), n.path("far/a/fresh.ibd"), n.path("far/c/made.ibd")}
		must(t, MakeDirs(n.staging, wanted))
		n.dirs, err = AddTablespaceDirs(n.staging, n.dirs, n.tablespaces(), wanted)
		must(t, err)
	}
	for _, part := range n.dirs {
		must(t, part.Prepare("r1"))
		must(t, part.StageFrom(mustRef(t, n.staging.Path(datadir.NameNew)), noReserve))
	}
	for _, path := range wanted {
		n.replaceFile(filepath.Join(strings.TrimPrefix(filepath.Dir(path), n.base), ".resilver/new", filepath.Base(path)), "new")
	}
	s := newSwap(t, n.staging, n.dirs...)
	s.Tablespaces = wanted
	n.saveJournal(s)
	return n
}

func (n *node) path(path string) string { return filepath.Join(n.base, path) }

// replaceFile replaces a file as a server does, which gives it another inode.
func (n *node) replaceFile(path, text string) {
	writeFile(n.t, n.path(path)+"~", text)
	must(n.t, os.Rename(n.path(path)+"~", n.path(path)))
	uid, gid := datadirOwner()
	for dir := n.path(path); dir != n.base; dir = filepath.Dir(dir) {
		must(n.t, os.Lchown(dir, uid, gid))
	}
}

// journaledSwap is what a journal has of a swap.
type journaledSwap struct {
	ID, From    string
	Live, Copy  datadir.Ref
	Parts       []ManagedDir
	Tablespaces []string
	List        RenamePlan
}

func (n *node) saveJournal(s *Swap) {
	var err error
	n.journal, err = json.Marshal(journaledSwap{s.ID, s.From, s.Live, s.Copy, s.Dirs, s.Tablespaces, s.RenamePlan})
	must(n.t, err)
}

// loadSwap is what the next process finds.
func (n *node) loadSwap() *Swap {
	var w journaledSwap
	must(n.t, json.Unmarshal(n.journal, &w))
	s := &Swap{ID: w.ID, From: w.From, Live: w.Live, Copy: w.Copy, Dirs: w.Parts, Tablespaces: w.Tablespaces, RenamePlan: w.List}
	s.Failpoint = func(string) { n.atCrashPoint() }
	s.SavePlan = func(RenamePlan) error {
		n.atCrashPoint()
		n.saveJournal(s)
		n.atCrashPoint()
		return nil
	}
	return s
}

type crash struct{}

// runUntilCrash goes a way under the locks, and dies at its nth point; false: it came to its end before.
func (n *node) runUntilCrash(point int, way func(*Swap) error) (died bool) {
	n.t.Helper()
	n.atCrashPoint = func() {
		if n.assertNotMixed(); point == 1 {
			panic(crash{})
		}
		point--
	}
	defer func() {
		if r := recover(); r != nil && r != (crash{}) {
			panic(r)
		} else if r != nil {
			died = true
		}
	}()
	locks, err := n.loadSwap().Lock()
	must(n.t, err)
	defer func() { must(n.t, locks.Release()) }()
	must(n.t, datadir.MarkNoStart(n.staging.Live.Path, "closed"))
	must(n.t, way(n.loadSwap()))
	return false
}

// files are the texts of all files by their paths: those where the server looks, or the others.
func (n *node) files(live bool) map[string]string {
	out := map[string]string{}
	must(n.t, filepath.WalkDir(n.base, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && d.Name() != datadir.MarkerName && filepath.Ext(path) != ".json" && strings.Contains(path, ".resilver") != live {
			var text []byte
			text, err = os.ReadFile(path)
			out[strings.TrimPrefix(path, n.base+"/")] = string(text)
		}
		return err
	}))
	return out
}

// liveDataSets are the data that have files where the server looks.
func (n *node) liveDataSets() []string {
	all := slices.DeleteFunc(slices.Sorted(maps.Values(n.files(true))), func(text string) bool { return text == foreign || text == "by hand" })
	return slices.Compact(all)
}

func (n *node) tablespaces() (out []string) {
	for path, text := range n.files(true) {
		if strings.HasPrefix(path, "far/") && text != foreign {
			out = append(out, n.path(path))
		}
	}
	return out
}

// assertNotMixed holds at every point: no file of one set lies beside one of the other, and nothing lies
// in the datadir without the marker.
func (n *node) assertNotMixed() {
	n.t.Helper()
	if len(n.liveDataSets()) > 1 || !exists(filepath.Join(n.staging.Live.Path, datadir.MarkerName)) {
		n.t.Fatalf("mixed, or not marked: %v", n.files(true))
	}
}

// simulateServerRun is a server that starts on the data in place.
func (n *node) simulateServerRun(l layout) {
	logs, is := map[bool]string{false: "mysql", true: "logs"}[l.externalLogs], n.liveDataSets()[0]
	for _, path := range []string{logs + "/bin.index", logs + "/bin.77", "mysql/ibtmp1"} {
		n.replaceFile(path, is)
	}
	for _, path := range n.tablespaces() { // as by TRUNCATE
		n.replaceFile(strings.TrimPrefix(path, n.base), is)
	}
}

func (n *node) assertLiveFiles(what string, files map[string]string) {
	n.t.Helper()
	if got := n.files(true); !maps.Equal(got, files) {
		n.t.Fatalf("%s: in service are\n%v, want\n%v", what, got, files)
	}
}

// countFiles is how many files of a set there are, in service and elsewhere.
func (n *node) countFiles(set string) (sum int) {
	for _, text := range slices.Concat(slices.Collect(maps.Values(n.files(true))), slices.Collect(maps.Values(n.files(false)))) {
		if text == set {
			sum++
		}
	}
	return sum
}

// completeSwap has the copy in service, and the old data in quarantine.
func (n *node) completeSwap() {
	n.runUntilCrash(0, (*Swap).Apply)
	for range 2 {
		must(n.t, n.loadSwap().Quarantine(n.staging, nil))
	}
	n.staging.Live.Ref = mustRef(n.t, n.staging.Live.Path)
}

// prepareRollback begins the swap for the data in quarantine.
func (n *node) prepareRollback(id string) {
	kept, err := n.staging.Quarantined()
	must(n.t, err)
	if len(kept) != 1 {
		n.t.Fatalf("in quarantine: %+v", kept)
	}
	parts := slices.DeleteFunc(slices.Clone(n.dirs), func(p ManagedDir) bool { return p.HasTablespaces })
	if ByEntry(parts) != nil {
		parts[0] = WholeDatadir(n.staging)
	}
	s, err := ForRollback(n.staging, kept[0], parts, n.tablespaces())
	must(n.t, err)
	s.ID = id
	n.saveJournal(&s)
}

// prepareWipe begins the swap for a placeholder, as with no room for a copy.
func (n *node) prepareWipe() {
	s := n.loadSwap()
	must(n.t, errors.Join(n.staging.Discard(s.Copy), s.Abandon()))
	var err error
	s.Copy, err = Placeholder(n.staging, s.Dirs, "no data here", nil)
	must(n.t, err)
	s.Tablespaces = nil
	n.saveJournal(s)
}

// operations bring a node to where its swap begins.
var operations = map[string]func(*node){
	"rebuild":  func(*node) {},
	"rollback": func(n *node) { n.completeSwap(); n.prepareRollback("r2") },
	"wipe":     (*node).prepareWipe,
}

func forEachSwap(t *testing.T, test func(t *testing.T, l layout, order string, fresh func() *node)) {
	for _, l := range layouts() {
		for order, prepare := range operations {
			t.Run(fmt.Sprintf("%s %+v", order, l), func(t *testing.T) {
				t.Parallel()
				test(t, l, order, func() *node {
					n := newNode(t, l)
					prepare(n)
					return n
				})
			})
		}
	}
}

// TestInvariant5ApplyResumesAfterAnyCrash: cut off between any two renames, or on either side of a note,
// the next process ends with exactly the new files in service, and all old ones beside them.
func TestInvariant5ApplyResumesAfterAnyCrash(t *testing.T) {
	testtier.Integration(t)
	forEachSwap(t, func(t *testing.T, l layout, order string, fresh func() *node) {
		whole := fresh()
		was, files := whole.liveDataSets()[0], len(whole.files(true))+len(whole.files(false))
		whole.runUntilCrash(0, (*Swap).Apply)
		if sets := whole.liveDataSets(); len(sets) != 1 || sets[0] == was {
			t.Fatalf("in service: %v", whole.files(true))
		}
		for point, died := 1, true; died; point++ {
			n := fresh()
			died = n.runUntilCrash(point, (*Swap).Apply)
			n.runUntilCrash(0, (*Swap).Apply)
			n.assertLiveFiles(fmt.Sprint("point ", point), whole.files(true))
			if done, err := n.loadSwap().Done(); !done || len(n.files(true))+len(n.files(false)) != files {
				t.Fatalf("point %d: done %t, %v, beside it %v", point, done, err, n.files(false))
			}
			if !died && order != "wipe" {
				n.simulateServerRun(l)
				ran := n.files(true)
				n.runUntilCrash(0, (*Swap).Apply)
				n.assertLiveFiles("once more, after the server has run", ran)
			}
		}
	})
}

// TestInvariant5RevertRestoresOldFilesAfterAnyCrash: the way back from any point, also after the new server has run,
// and cut off anywhere itself, ends with exactly the old files in service and none of the new
// ones lost. What the old server makes then stays.
func TestInvariant5RevertRestoresOldFilesAfterAnyCrash(t *testing.T) {
	testtier.Integration(t)
	forEachSwap(t, func(t *testing.T, l layout, order string, fresh func() *node) {
		for point, stopped := 1, true; stopped; point++ {
			n := fresh()
			was := n.files(true)
			// From the end each point of the way back, from the middle every twentieth.
			for back, died := 1, true; died; back++ {
				if back > 1 && stopped && (back+point+seed())%20 != 0 {
					continue
				}
				if stopped = n.runUntilCrash(point, (*Swap).Apply); !stopped && order != "wipe" {
					n.simulateServerRun(l)
				}
				other := map[string]string{"rebuild": "new", "rollback": "old", "wipe": placeholderText}[order]
				files := n.countFiles(other)
				died = n.runUntilCrash(back, (*Swap).Revert)
				n.runUntilCrash(0, (*Swap).Revert)
				n.assertLiveFiles(fmt.Sprint("points ", point, " ", back), was)
				if done, err := n.loadSwap().Done(); done || err != nil || n.countFiles(other) != files {
					t.Fatalf("points %d %d: done %t, %v; beside it %v", point, back, done, err, n.files(false))
				}
			}
			n.simulateServerRun(l)
			ran := n.files(true)
			n.runUntilCrash(0, (*Swap).Revert)
			must(t, n.loadSwap().Abandon())
			n.assertLiveFiles("once more, after the old server has run", ran)
		}
	})
}

// TestRepeatedRevertKeepsFilesOfRestartedOldServer: all is back, the process dies before the journal says so, and
// somebody starts the server by hand.
func TestRepeatedRevertKeepsFilesOfRestartedOldServer(t *testing.T) {
	for _, l := range layouts() {
		n := newNode(t, l)
		n.runUntilCrash(0, (*Swap).Apply)
		placed := n.journal
		n.runUntilCrash(0, (*Swap).Revert)
		n.simulateServerRun(l)
		ran := n.files(true)
		n.journal = placed
		n.runUntilCrash(0, (*Swap).Revert)
		n.assertLiveFiles(fmt.Sprintf("%+v", l), ran)
	}
}

// TestRevertSetsAsideFilesOfManuallyStartedServer: what a server leaves that was started by hand in the middle of a swap
// stops that, and gets neither beside the old data nor among those in quarantine.
func TestRevertSetsAsideFilesOfManuallyStartedServer(t *testing.T) {
	forEachSwap(t, func(t *testing.T, l layout, _ string, fresh func() *node) {
		if !l.mountPoint && !l.externalLogs {
			return
		}
		n := fresh()
		was, beside := n.files(true), n.files(false)
		for point := 1; len(n.liveDataSets()) > 0 && l.mountPoint || exists(n.path("logs/bin.index")); point++ {
			n.runUntilCrash(point, (*Swap).Apply)
		}
		logs := map[bool]string{false: "mysql", true: "logs"}[l.externalLogs]
		n.replaceFile(logs+"/bin.index", "by hand")
		n.replaceFile(logs+"/bin.9", "by hand")
		n.atCrashPoint = n.assertNotMixed
		if err := n.loadSwap().Apply(); err == nil {
			t.Fatal("the swap has gone on")
		}
		n.runUntilCrash(0, (*Swap).Revert)
		n.assertLiveFiles("back", was)
		for _, name := range []string{"bin.index", "bin.9"} {
			beside[filepath.Join(logs, ".resilver/old/found-"+n.loadSwap().ID, name)] = "by hand"
		}
		if got := n.files(false); !maps.Equal(got, beside) {
			t.Errorf("beside them are\n%v, want\n%v", got, beside)
		}
	})
}

// TestRepeatedRollbacksAlternateDataSets: a second rollback goes forward again, and pruning leaves nothing of the other data.
func TestRepeatedRollbacksAlternateDataSets(t *testing.T) {
	for _, l := range layouts() {
		n := newNode(t, l)
		old := n.files(true)
		n.completeSwap()
		fresh := n.files(true)
		for i, want := range []map[string]string{old, fresh, old} {
			n.prepareRollback(fmt.Sprint("back", i))
			n.completeSwap()
			n.assertLiveFiles(fmt.Sprintf("%+v, rollback %d", l, i), want)
		}
		kept, err := n.staging.Quarantined()
		must(t, err)
		for _, shelf := range kept[0].ExternalQuarantines {
			must(t, datadir.DiscardExternalQuarantine(shelf, kept[0].ID, n.staging.Live.UID))
		}
		if must(t, n.staging.Discard(kept[0].Ref)); len(n.files(false)) > 0 {
			t.Errorf("%+v: left: %v", l, n.files(false))
		}
	}
}

// TestRollbackRefusesIncompleteQuarantine: data in quarantine of which something is missing, or that the server
// would not find, do not go live.
func TestRollbackRefusesIncompleteQuarantine(t *testing.T) {
	for text, spoil := range map[string]func(n *node){
		"no such file":                          func(n *node) { must(t, os.RemoveAll(n.path("far/b/.resilver/old/r1"))) },
		"gone.ibd of old datadir r1 is missing": func(n *node) { must(t, os.Remove(n.path("far/b/.resilver/old/r1/gone.ibd"))) },
		"no file ibdata1":                       func(n *node) { must(t, os.Remove(n.path("logs/.resilver/old/r1/ibdata1"))) },
		"does not expect":                       func(n *node) { n.dirs = n.dirs[:0] },
		"gone.ibd already exists":               func(n *node) { n.replaceFile("far/b/gone.ibd", foreign) },
		"old datadir r1 has no files in": func(n *node) {
			n.replaceFile("undo/bin.1", "new")
			part, err := Find(n.staging, n.path("undo"), serverPatterns)
			must(t, err)
			n.dirs = append(n.dirs, part)
		},
	} {
		n := newNode(t, layout{externalLogs: true, externalDataHome: true, externalTablespaces: true})
		n.completeSwap()
		n.dirs = n.dirs[:1]
		spoil(n)
		kept, err := n.staging.Quarantined()
		must(t, err)
		_, err = ForRollback(n.staging, kept[0], n.dirs, n.tablespaces())
		if _, is := errors.AsType[*datadir.LayoutError](err); !is || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
	}
}

// TestInvariant5WipeLeavesAPlaceholder: on every layout nothing is left of the data, all that is
// somebody else's is, and the copy that comes next leaves nothing of the placeholder.
func TestInvariant5WipeLeavesAPlaceholder(t *testing.T) {
	for _, l := range layouts() {
		n := newNode(t, l)
		others := n.countFiles(foreign)
		n.prepareWipe()
		n.runUntilCrash(0, (*Swap).Apply)
		s := n.loadSwap()
		for range 2 {
			must(t, s.Discard(n.staging))
		}
		if is, err := IsPlaceholder(s.DataHomeDir()); !is || len(n.files(false)) > 0 || n.countFiles("old") > 0 || n.countFiles(foreign) != others {
			t.Fatalf("%+v: a placeholder: %t, %v; in service %v, beside it %v", l, is, err, n.files(true), n.files(false))
		}
		dir, err := datadir.Inspect(n.staging.Live.Path)
		if err != nil || dir.Owner != n.staging.Live.Owner || dir.Mode != n.staging.Live.Mode {
			t.Errorf("%+v: the placeholder is %+v, %v", l, dir, err)
		}
		n.staging.Live = dir
		newDatadir(t, n.staging.Path(datadir.NameNew), "new")
		s = newSwap(t, n.staging, s.Dirs...)
		for _, part := range s.Dirs {
			must(t, part.StageFrom(s.Copy, noReserve))
		}
		must(t, s.Apply())
		for range 2 {
			must(t, s.DropPlaceholder(n.staging))
		}
		if !slices.Equal(n.liveDataSets(), []string{"new"}) || len(n.files(false)) > 0 {
			t.Errorf("%+v: in service %v, beside it %v", l, n.files(true), n.files(false))
		}
	}
}

// TestDropPlaceholderQuarantinesRealData: whatever the journal says, they are kept.
func TestDropPlaceholderQuarantinesRealData(t *testing.T) {
	for _, l := range layouts() {
		n := newNode(t, l)
		files := n.countFiles("old")
		n.runUntilCrash(0, (*Swap).Apply)
		for range 2 {
			must(t, n.loadSwap().DropPlaceholder(n.staging))
		}
		if kept, err := n.staging.Quarantined(); len(kept) != 1 || n.countFiles("old") != files {
			t.Errorf("%+v: kept %+v, %v: %v", l, kept, err, n.files(false))
		}
	}
}

// TestSystemTablespaceLeavesLastAndArrivesFirst: it leaves the datadir last and comes first, forward and back, so
// that a server which finds anything there meets its lock.
func TestSystemTablespaceLeavesLastAndArrivesFirst(t *testing.T) {
	n := newNode(t, layout{mountPoint: true})
	n.atCrashPoint = func() {
		if _, err := datadir.LockSystemTablespace(n.staging.Live.Path); len(n.liveDataSets()) > 0 && !errors.As(err, new(*datadir.InUseError)) {
			t.Errorf("%v, beside %v", err, n.files(true))
		}
	}
	locks, err := n.loadSwap().Lock()
	must(t, err)
	must(t, errors.Join(n.loadSwap().Apply(), n.loadSwap().Revert(), locks.Release()))
}

// TestDirOwnedByRootIsSwappedAndDiscarded: a directory that root has made in a datadir, which mysqld's user can
// neither move nor empty, holds up no swap and no pruning.
func TestDirOwnedByRootIsSwappedAndDiscarded(t *testing.T) {
	n := newNode(t, layout{mountPoint: true})
	writeFile(t, n.path("mysql/dump/all.sql"), "old")
	n.runUntilCrash(0, (*Swap).Apply)
	if must(t, n.loadSwap().Discard(n.staging)); n.countFiles("old") > 0 {
		t.Errorf("left: %v, %v", n.files(true), n.files(false))
	}
}
