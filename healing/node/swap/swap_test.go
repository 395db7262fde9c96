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

// layout says where a server stores its files.
type layout struct {
	mountPoint          bool // the datadir is a mount point
	externalLogs        bool
	externalDataHome    bool // the system tablespace is outside the datadir
	externalTablespaces bool
}

// layouts returns the layouts to test. The system tablespace is external only if the logs are.
func layouts() (all []layout) {
	for _, mountPoint := range []bool{false, true} {
		all = append(all,
			layout{mountPoint: mountPoint},
			layout{mountPoint: mountPoint, externalLogs: true},
			layout{mountPoint: mountPoint, externalLogs: true, externalDataHome: true},
			layout{mountPoint: mountPoint, externalTablespaces: true},
		)
	}
	return all
}

// node holds a server's files and its journal. The content of each file names the data set that it belongs to, such
// as "old" or "new".
type node struct {
	t            *testing.T
	base         string
	staging      datadir.StagingArea
	dirs         []ManagedDir
	journal      []byte
	atCrashPoint func() // is called at each failpoint, and before and after each write to the journal
}

// foreign is the content of files that do not belong to the server.
const foreign = "foreign"

// newNode creates a node with live old data and a staged clone. It mounts nothing, because a mount point only
// determines the location of the staging area.
func newNode(t *testing.T, l layout) *node {
	n := &node{t: t, base: tempDirInMemory(t)}
	live := n.path("mysql")
	newDatadir(t, live, "old")
	dir, err := datadir.Inspect(live)
	must(t, err)

	n.staging = datadir.StagingArea{Live: dir, Root: live + ".resilver"}
	if l.mountPoint {
		n.staging = datadir.StagingAreaInside(dir)
		n.dirs = []ManagedDir{DatadirAsManagedDir(n.staging)}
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
	patterns := serverPatterns
	if l.externalDataHome {
		patterns = append([]string{"ibdata1"}, patterns...)
		must(t, os.Rename(n.path("mysql/ibdata1"), n.path("logs/ibdata1")))
	}
	if l.externalLogs {
		managed, err := InspectExternalDir(n.staging, n.path("logs"), patterns)
		must(t, err)
		n.dirs = append(n.dirs, managed)
	}

	var incoming []string
	if l.externalTablespaces {
		n.replaceFile("far/a/both.ibd", "old")
		n.replaceFile("far/a/theirs.ibd", foreign)
		n.replaceFile("far/b/gone.ibd", "old")
		incoming = []string{n.path("far/a/both.ibd"), n.path("far/a/fresh.ibd"), n.path("far/c/made.ibd")}
		must(t, MakeTablespaceDirs(n.staging, incoming))
		n.dirs, err = AddTablespaceDirs(n.staging, n.dirs, n.tablespaces(), incoming)
		must(t, err)
	}

	for _, managed := range n.dirs {
		must(t, managed.Prepare("r1"))
		must(t, managed.StageFrom(mustRef(t, n.staging.Path(datadir.NameNew)), noReserve))
	}
	for _, path := range incoming {
		n.replaceFile(filepath.Join(strings.TrimPrefix(filepath.Dir(path), n.base), ".resilver/new", filepath.Base(path)), "new")
	}

	s := newSwap(t, n.staging, n.dirs...)
	s.Tablespaces = incoming
	n.saveJournal(s)
	return n
}

func (n *node) path(path string) string { return filepath.Join(n.base, path) }

// replaceFile creates or replaces a file through a rename, as a server does, so that it gets a new inode.
func (n *node) replaceFile(path, text string) {
	writeFile(n.t, n.path(path)+"~", text)
	must(n.t, os.Rename(n.path(path)+"~", n.path(path)))
	uid, gid := datadirOwner()
	for dir := n.path(path); dir != n.base; dir = filepath.Dir(dir) {
		must(n.t, os.Lchown(dir, uid, gid))
	}
}

// journaledSwap holds the fields of a Swap that a journal stores.
type journaledSwap struct {
	ID, From    string
	Live, Copy  datadir.Ref
	Parts       []ManagedDir
	Tablespaces []string
	List        RenamePlan
}

func (n *node) saveJournal(s *Swap) {
	var err error
	n.journal, err = json.Marshal(journaledSwap{s.ID, s.RestoredID, s.Live, s.Incoming, s.Dirs, s.Tablespaces, s.RenamePlan})
	must(n.t, err)
}

// loadSwap restores the Swap from the journal, as a new process would.
func (n *node) loadSwap() *Swap {
	var w journaledSwap
	must(n.t, json.Unmarshal(n.journal, &w))
	s := &Swap{ID: w.ID, RestoredID: w.From, Live: w.Live, Incoming: w.Copy, Dirs: w.Parts, Tablespaces: w.Tablespaces, RenamePlan: w.List}
	s.Failpoint = func(string) { n.atCrashPoint() }
	s.SavePlan = func(RenamePlan) error {
		n.atCrashPoint()
		n.saveJournal(s)
		n.atCrashPoint()
		return nil
	}
	return s
}

// crash is the panic value that simulates the death of the process.
type crash struct{}

// runUntilCrash runs operation while holding the locks, and simulates a crash at the crash point with this number, or
// never for 0. It returns false if operation has finished before that point.
func (n *node) runUntilCrash(point int, operation func(*Swap) error) (crashed bool) {
	n.t.Helper()
	n.atCrashPoint = func() {
		n.assertNotMixed()
		if point == 1 {
			panic(crash{})
		}
		point--
	}
	defer func() {
		r := recover()
		if r != nil && r != (crash{}) {
			panic(r)
		}
		crashed = r != nil
	}()

	locks, err := n.loadSwap().Lock()
	must(n.t, err)
	defer func() { must(n.t, locks.Release()) }()
	must(n.t, datadir.MarkNoStart(n.staging.Live.Path, "closed"))
	must(n.t, operation(n.loadSwap()))
	return false
}

// files returns the contents of files by path: of the live files, or of those in staging areas if live is false. It
// omits markers and metadata.
func (n *node) files(live bool) map[string]string {
	out := map[string]string{}
	must(n.t, filepath.WalkDir(n.base, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || d.Name() == datadir.NoStartMarkerName || filepath.Ext(path) == ".json" {
			return err
		}
		isLive := !strings.Contains(path, ".resilver")
		if isLive != live {
			return nil
		}

		text, err := os.ReadFile(path)
		out[strings.TrimPrefix(path, n.base+"/")] = string(text)
		return err
	}))
	return out
}

// liveDataSets returns the names of the data sets that have live files.
func (n *node) liveDataSets() []string {
	all := slices.DeleteFunc(slices.Sorted(maps.Values(n.files(true))), func(text string) bool { return text == foreign || text == "by hand" })
	return slices.Compact(all)
}

// tablespaces returns the paths of the live external tablespaces.
func (n *node) tablespaces() (out []string) {
	for path, text := range n.files(true) {
		if strings.HasPrefix(path, "far/") && text != foreign {
			out = append(out, n.path(path))
		}
	}
	return out
}

// assertNotMixed checks what must hold at every point of a swap: the live files belong to at most one data set, and
// the datadir has the no-start marker.
func (n *node) assertNotMixed() {
	n.t.Helper()
	if len(n.liveDataSets()) > 1 || !exists(filepath.Join(n.staging.Live.Path, datadir.NoStartMarkerName)) {
		n.t.Fatalf("mixed, or not marked: %v", n.files(true))
	}
}

// simulateServerRun creates and replaces files as a server would that runs on the live data.
func (n *node) simulateServerRun(l layout) {
	logs := "mysql"
	if l.externalLogs {
		logs = "logs"
	}
	dataSet := n.liveDataSets()[0]

	for _, path := range []string{logs + "/bin.index", logs + "/bin.77", "mysql/ibtmp1"} {
		n.replaceFile(path, dataSet)
	}
	for _, path := range n.tablespaces() { // as TRUNCATE does
		n.replaceFile(strings.TrimPrefix(path, n.base), dataSet)
	}
}

func (n *node) assertLiveFiles(what string, files map[string]string) {
	n.t.Helper()
	if got := n.files(true); !maps.Equal(got, files) {
		n.t.Fatalf("%s: in service are\n%v, want\n%v", what, got, files)
	}
}

// countFiles returns how many files a data set has, whether live or not.
func (n *node) countFiles(set string) (sum int) {
	for _, text := range slices.Concat(slices.Collect(maps.Values(n.files(true))), slices.Collect(maps.Values(n.files(false)))) {
		if text == set {
			sum++
		}
	}
	return sum
}

// completeSwap applies the swap and quarantines the old data. It quarantines twice, as after a crash.
func (n *node) completeSwap() {
	n.runUntilCrash(0, (*Swap).Apply)
	for range 2 {
		must(n.t, n.loadSwap().Quarantine(n.staging, nil))
	}
	n.staging.Live.Ref = mustRef(n.t, n.staging.Live.Path)
}

// prepareRollback journals the swap that restores the quarantined data.
func (n *node) prepareRollback(id string) {
	kept, err := n.staging.ListQuarantined()
	must(n.t, err)
	if len(kept) != 1 {
		n.t.Fatalf("in quarantine: %+v", kept)
	}
	parts := slices.DeleteFunc(slices.Clone(n.dirs), func(p ManagedDir) bool { return p.HasTablespaces })
	if ManagedDatadir(parts) != nil {
		parts[0] = DatadirAsManagedDir(n.staging)
	}
	s, err := ForRollback(n.staging, kept[0], parts, n.tablespaces())
	must(n.t, err)
	s.ID = id
	n.saveJournal(&s)
}

// prepareWipe discards the clone, and journals a swap for a placeholder instead, as when there is no space for a
// clone.
func (n *node) prepareWipe() {
	s := n.loadSwap()
	must(n.t, errors.Join(n.staging.Discard(s.Incoming), s.Abandon()))
	var err error
	s.Incoming, err = CreatePlaceholder(n.staging, s.Dirs, "no data here", nil)
	must(n.t, err)
	s.Tablespaces = nil
	n.saveJournal(s)
}

// operations bring a new node to the start of each kind of swap.
var operations = map[string]func(*node){
	"rebuild":  func(*node) {},
	"rollback": func(n *node) { n.completeSwap(); n.prepareRollback("r2") },
	"wipe":     (*node).prepareWipe,
}

// forEachSwap runs test in parallel for every combination of layout and operation.
func forEachSwap(t *testing.T, test func(t *testing.T, l layout, operation string, newPreparedNode func() *node)) {
	for _, l := range layouts() {
		for operation, prepare := range operations {
			t.Run(fmt.Sprintf("%s %+v", operation, l), func(t *testing.T) {
				t.Parallel()
				test(t, l, operation, func() *node {
					n := newNode(t, l)
					prepare(n)
					return n
				})
			})
		}
	}
}

// After a crash between any two renames, or before or after a write to the journal, the next process makes exactly the
// new files live and keeps all old ones.
func TestInvariant5ApplyResumesAfterAnyCrash(t *testing.T) {
	testtier.Integration(t)
	forEachSwap(t, func(t *testing.T, l layout, operation string, newPreparedNode func() *node) {
		whole := newPreparedNode()
		was, files := whole.liveDataSets()[0], len(whole.files(true))+len(whole.files(false))
		whole.runUntilCrash(0, (*Swap).Apply)
		if sets := whole.liveDataSets(); len(sets) != 1 || sets[0] == was {
			t.Fatalf("in service: %v", whole.files(true))
		}
		for point, died := 1, true; died; point++ {
			n := newPreparedNode()
			died = n.runUntilCrash(point, (*Swap).Apply)
			n.runUntilCrash(0, (*Swap).Apply)
			n.assertLiveFiles(fmt.Sprint("point ", point), whole.files(true))
			if done, err := n.loadSwap().IsApplied(); !done || len(n.files(true))+len(n.files(false)) != files {
				t.Fatalf("point %d: done %t, %v, beside it %v", point, done, err, n.files(false))
			}
			if !died && operation != "wipe" {
				n.simulateServerRun(l)
				ran := n.files(true)
				n.runUntilCrash(0, (*Swap).Apply)
				n.assertLiveFiles("once more, after the server has run", ran)
			}
		}
	})
}

// Revert makes exactly the old files live, and loses none of the new ones. That holds from any point of Apply, after
// the new server has run, and if Revert itself crashes. Files that the old server creates afterwards stay.
func TestInvariant5RevertRestoresOldFilesAfterAnyCrash(t *testing.T) {
	testtier.Integration(t)
	forEachSwap(t, func(t *testing.T, l layout, operation string, newPreparedNode func() *node) {
		for point, stopped := 1, true; stopped; point++ {
			n := newPreparedNode()
			was := n.files(true)
			// After a complete Apply, try every crash point of Revert. After an interrupted one, try every twentieth.
			for back, died := 1, true; died; back++ {
				if back > 1 && stopped && (back+point+seed())%20 != 0 {
					continue
				}
				if stopped = n.runUntilCrash(point, (*Swap).Apply); !stopped && operation != "wipe" {
					n.simulateServerRun(l)
				}
				other := map[string]string{"rebuild": "new", "rollback": "old", "wipe": placeholderText}[operation]
				files := n.countFiles(other)
				died = n.runUntilCrash(back, (*Swap).Revert)
				n.runUntilCrash(0, (*Swap).Revert)
				n.assertLiveFiles(fmt.Sprint("points ", point, " ", back), was)
				if done, err := n.loadSwap().IsApplied(); done || err != nil || n.countFiles(other) != files {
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

// All files are back, but the process crashes before it records that, and an operator starts the server manually.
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

// A server that is started manually during a swap leaves files that stop the swap. They end up neither with the old
// data nor with the quarantined data.
func TestRevertSetsAsideFilesOfManuallyStartedServer(t *testing.T) {
	forEachSwap(t, func(t *testing.T, l layout, _ string, newPreparedNode func() *node) {
		if !l.mountPoint && !l.externalLogs {
			return
		}
		n := newPreparedNode()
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

// A second rollback makes the clone live again, and pruning leaves nothing of the other data.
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
		kept, err := n.staging.ListQuarantined()
		must(t, err)
		for _, shelf := range kept[0].ExternalQuarantines {
			must(t, datadir.DiscardExternalQuarantine(shelf, kept[0].ID, n.staging.Live.UID))
		}
		if must(t, n.staging.Discard(kept[0].Ref)); len(n.files(false)) > 0 {
			t.Errorf("%+v: left: %v", l, n.files(false))
		}
	}
}

// Quarantined data does not go live if a file is missing, or if the server would not find it.
func TestRollbackRefusesIncompleteQuarantine(t *testing.T) {
	for text, spoil := range map[string]func(n *node){
		"no such file":                          func(n *node) { must(t, os.RemoveAll(n.path("far/b/.resilver/old/r1"))) },
		"gone.ibd of old datadir r1 is missing": func(n *node) { must(t, os.Remove(n.path("far/b/.resilver/old/r1/gone.ibd"))) },
		"no file ibdata1":                       func(n *node) { must(t, os.Remove(n.path("logs/.resilver/old/r1/ibdata1"))) },
		"does not expect":                       func(n *node) { n.dirs = n.dirs[:0] },
		"gone.ibd already exists":               func(n *node) { n.replaceFile("far/b/gone.ibd", foreign) },
		"old datadir r1 has no files in": func(n *node) {
			n.replaceFile("undo/bin.1", "new")
			part, err := InspectExternalDir(n.staging, n.path("undo"), serverPatterns)
			must(t, err)
			n.dirs = append(n.dirs, part)
		},
	} {
		n := newNode(t, layout{externalLogs: true, externalDataHome: true, externalTablespaces: true})
		n.completeSwap()
		n.dirs = n.dirs[:1]
		spoil(n)
		kept, err := n.staging.ListQuarantined()
		must(t, err)
		_, err = ForRollback(n.staging, kept[0], n.dirs, n.tablespaces())
		if _, is := errors.AsType[*datadir.LayoutError](err); !is || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
	}
}

// In every layout, a wipe deletes all of the server's data and no unrelated file. The next clone leaves nothing of the
// placeholder.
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
			must(t, part.StageFrom(s.Incoming, noReserve))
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

// Real data is kept even if the journal calls it a placeholder.
func TestDropPlaceholderQuarantinesRealData(t *testing.T) {
	for _, l := range layouts() {
		n := newNode(t, l)
		files := n.countFiles("old")
		n.runUntilCrash(0, (*Swap).Apply)
		for range 2 {
			must(t, n.loadSwap().DropPlaceholder(n.staging))
		}
		if kept, err := n.staging.ListQuarantined(); len(kept) != 1 || n.countFiles("old") != files {
			t.Errorf("%+v: kept %+v, %v: %v", l, kept, err, n.files(false))
		}
	}
}

// During both Apply and Revert, a server that finds any file in the datadir must also run into the lock.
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

// mysqld's user can neither move nor empty a directory that root has created in the datadir. That must not block a
// swap or a deletion.
func TestDirOwnedByRootIsSwappedAndDiscarded(t *testing.T) {
	n := newNode(t, layout{mountPoint: true})
	writeFile(t, n.path("mysql/restored/t.ibd"), "old")
	n.runUntilCrash(0, (*Swap).Apply)
	if must(t, n.loadSwap().Discard(n.staging)); n.countFiles("old") > 0 {
		t.Errorf("left: %v, %v", n.files(true), n.files(false))
	}
}
