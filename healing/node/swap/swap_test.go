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
type layout struct{ mount, logs, home, far bool }

// layouts are all that there are; the system tablespace lies elsewhere only where logs do.
func layouts() (all []layout) {
	for _, mount := range []bool{false, true} {
		all = append(all, layout{mount: mount}, layout{mount: mount, logs: true}, layout{mount: mount, logs: true, home: true}, layout{mount: mount, far: true})
	}
	return all
}

// node is a server's files, each of which says whose it is, and its journal.
type node struct {
	t       *testing.T
	base    string
	p       datadir.StagingArea
	parts   []ManagedDir
	journal []byte
	look    func() // at every point
}

const foreign = "foreign"

// newNode has old data in service, and a copy beside them. That a datadir is mounted does not
// matter once its place is known.
func newNode(t *testing.T, l layout) *node {
	n := &node{t: t, base: inMemory(t)}
	live := n.at("mysql")
	newDatadir(t, live, "old")
	dir, err := datadir.Inspect(live)
	must(t, err)
	if n.p = (datadir.StagingArea{Live: dir, Root: live + ".resilver"}); l.mount {
		n.p = datadir.StagingAreaInside(dir)
		n.parts = []ManagedDir{WholeDatadir(n.p)}
		n.put("mysql/lost+found/1", foreign)
		n.put("mysql/.snapshot", foreign)
	}
	must(t, n.p.Prepare())
	newDatadir(t, n.p.Path(datadir.NameNew), "new")
	for _, name := range []string{"bin.index", "bin.2"} {
		n.put(filepath.Join(strings.TrimPrefix(n.p.Path(datadir.NameNew), n.base), name), "new")
	}
	logs := "mysql"
	if l.logs {
		logs = "logs"
		n.put("logs/error.log", foreign)
	}
	n.put(logs+"/bin.index", "old")
	n.put(logs+"/bin.1", "old")
	own := ownNames
	if l.home {
		own = append([]string{"ibdata1"}, own...)
		must(t, os.Rename(n.at("mysql/ibdata1"), n.at("logs/ibdata1")))
	}
	if l.logs {
		part, err := Find(n.p, n.at("logs"), own)
		must(t, err)
		n.parts = append(n.parts, part)
	}
	var wanted []string
	if l.far {
		n.put("far/a/both.ibd", "old")
		n.put("far/a/theirs.ibd", foreign)
		n.put("far/b/gone.ibd", "old")
		wanted = []string{n.at("far/a/both.ibd"), n.at("far/a/fresh.ibd"), n.at("far/c/made.ibd")}
		must(t, MakeDirs(n.p, wanted))
		n.parts, err = AddTablespaceDirs(n.p, n.parts, n.tablespaces(), wanted)
		must(t, err)
	}
	for _, part := range n.parts {
		must(t, part.Prepare("r1"))
		must(t, part.StageFrom(mustRef(t, n.p.Path(datadir.NameNew)), noReserve))
	}
	for _, path := range wanted {
		n.put(filepath.Join(strings.TrimPrefix(filepath.Dir(path), n.base), ".resilver/new", filepath.Base(path)), "new")
	}
	s := swapOf(t, n.p, n.parts...)
	s.Tablespaces = wanted
	n.begin(s)
	return n
}

func (n *node) at(path string) string { return filepath.Join(n.base, path) }

// put replaces a file as a server does, which gives it another inode.
func (n *node) put(path, text string) {
	write(n.t, n.at(path)+"~", text)
	must(n.t, os.Rename(n.at(path)+"~", n.at(path)))
	uid, gid := owner()
	for dir := n.at(path); dir != n.base; dir = filepath.Dir(dir) {
		must(n.t, os.Lchown(dir, uid, gid))
	}
}

// written is what a journal has of a swap.
type written struct {
	ID, From    string
	Live, Copy  datadir.Ref
	Parts       []ManagedDir
	Tablespaces []string
	List        RenamePlan
}

func (n *node) begin(s *Swap) {
	var err error
	n.journal, err = json.Marshal(written{s.ID, s.From, s.Live, s.Copy, s.Dirs, s.Tablespaces, s.RenamePlan})
	must(n.t, err)
}

// swap is what the next process finds.
func (n *node) swap() *Swap {
	var w written
	must(n.t, json.Unmarshal(n.journal, &w))
	s := &Swap{ID: w.ID, From: w.From, Live: w.Live, Copy: w.Copy, Dirs: w.Parts, Tablespaces: w.Tablespaces, RenamePlan: w.List}
	s.Failpoint = func(string) { n.look() }
	s.SavePlan = func(RenamePlan) error {
		n.look()
		n.begin(s)
		n.look()
		return nil
	}
	return s
}

type crash struct{}

// until goes a way under the locks, and dies at its nth point; false: it came to its end before.
func (n *node) until(point int, way func(*Swap) error) (died bool) {
	n.t.Helper()
	n.look = func() {
		if n.unmixed(); point == 1 {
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
	locks, err := n.swap().Lock()
	must(n.t, err)
	defer func() { must(n.t, locks.Release()) }()
	must(n.t, datadir.MarkNoStart(n.p.Live.Path, "closed"))
	must(n.t, way(n.swap()))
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

// sets are the data that have files where the server looks.
func (n *node) sets() []string {
	all := slices.DeleteFunc(slices.Sorted(maps.Values(n.files(true))), func(text string) bool { return text == foreign || text == "by hand" })
	return slices.Compact(all)
}

func (n *node) tablespaces() (out []string) {
	for path, text := range n.files(true) {
		if strings.HasPrefix(path, "far/") && text != foreign {
			out = append(out, n.at(path))
		}
	}
	return out
}

// unmixed holds at every point: no file of one set lies beside one of the other, and nothing lies
// in the datadir without the marker.
func (n *node) unmixed() {
	n.t.Helper()
	if len(n.sets()) > 1 || !exists(filepath.Join(n.p.Live.Path, datadir.MarkerName)) {
		n.t.Fatalf("mixed, or not marked: %v", n.files(true))
	}
}

// runs is a server that starts on the data in place.
func (n *node) runs(l layout) {
	logs, is := map[bool]string{false: "mysql", true: "logs"}[l.logs], n.sets()[0]
	for _, path := range []string{logs + "/bin.index", logs + "/bin.77", "mysql/ibtmp1"} {
		n.put(path, is)
	}
	for _, path := range n.tablespaces() { // as by TRUNCATE
		n.put(strings.TrimPrefix(path, n.base), is)
	}
}

func (n *node) want(what string, files map[string]string) {
	n.t.Helper()
	if got := n.files(true); !maps.Equal(got, files) {
		n.t.Fatalf("%s: in service are\n%v, want\n%v", what, got, files)
	}
}

// count is how many files of a set there are, in service and elsewhere.
func (n *node) count(set string) (sum int) {
	for _, text := range slices.Concat(slices.Collect(maps.Values(n.files(true))), slices.Collect(maps.Values(n.files(false)))) {
		if text == set {
			sum++
		}
	}
	return sum
}

// rebuilt has the copy in service, and the old data in quarantine.
func (n *node) rebuilt() {
	n.until(0, (*Swap).Apply)
	for range 2 {
		must(n.t, n.swap().Quarantine(n.p, nil))
	}
	n.p.Live.Ref = mustRef(n.t, n.p.Live.Path)
}

// rollsBack begins the swap for the data in quarantine.
func (n *node) rollsBack(id string) {
	kept, err := n.p.Quarantined()
	must(n.t, err)
	if len(kept) != 1 {
		n.t.Fatalf("in quarantine: %+v", kept)
	}
	parts := slices.DeleteFunc(slices.Clone(n.parts), func(p ManagedDir) bool { return p.HasTablespaces })
	if ByEntry(parts) != nil {
		parts[0] = WholeDatadir(n.p)
	}
	s, err := ForRollback(n.p, kept[0], parts, n.tablespaces())
	must(n.t, err)
	s.ID = id
	n.begin(&s)
}

// wipes begins the swap for a placeholder, as with no room for a copy.
func (n *node) wipes() {
	s := n.swap()
	must(n.t, errors.Join(n.p.Discard(s.Copy), s.Abandon()))
	var err error
	s.Copy, err = Placeholder(n.p, s.Dirs, "no data here", nil)
	must(n.t, err)
	s.Tablespaces = nil
	n.begin(s)
}

// orders bring a node to where its swap begins.
var orders = map[string]func(*node){
	"rebuild":  func(*node) {},
	"rollback": func(n *node) { n.rebuilt(); n.rollsBack("r2") },
	"wipe":     (*node).wipes,
}

func everySwap(t *testing.T, test func(t *testing.T, l layout, order string, fresh func() *node)) {
	for _, l := range layouts() {
		for order, prepare := range orders {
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

// TestInvariant5ForwardFromAnywhere: cut off between any two renames, or on either side of a note,
// the next process ends with exactly the new files in service, and all old ones beside them.
func TestInvariant5ForwardFromAnywhere(t *testing.T) {
	testtier.Integration(t)
	everySwap(t, func(t *testing.T, l layout, order string, fresh func() *node) {
		whole := fresh()
		was, files := whole.sets()[0], len(whole.files(true))+len(whole.files(false))
		whole.until(0, (*Swap).Apply)
		if sets := whole.sets(); len(sets) != 1 || sets[0] == was {
			t.Fatalf("in service: %v", whole.files(true))
		}
		for point, died := 1, true; died; point++ {
			n := fresh()
			died = n.until(point, (*Swap).Apply)
			n.until(0, (*Swap).Apply)
			n.want(fmt.Sprint("point ", point), whole.files(true))
			if done, err := n.swap().Done(); !done || len(n.files(true))+len(n.files(false)) != files {
				t.Fatalf("point %d: done %t, %v, beside it %v", point, done, err, n.files(false))
			}
			if !died && order != "wipe" {
				n.runs(l)
				ran := n.files(true)
				n.until(0, (*Swap).Apply)
				n.want("once more, after the server has run", ran)
			}
		}
	})
}

// TestInvariant5BackFromAnywhere: the way back from any point, also after the new server has run,
// and cut off anywhere itself, ends with exactly the old files in service and none of the new
// ones lost. What the old server makes then stays.
func TestInvariant5BackFromAnywhere(t *testing.T) {
	testtier.Integration(t)
	everySwap(t, func(t *testing.T, l layout, order string, fresh func() *node) {
		for point, stopped := 1, true; stopped; point++ {
			n := fresh()
			was := n.files(true)
			// From the end each point of the way back, from the middle every twentieth.
			for back, died := 1, true; died; back++ {
				if back > 1 && stopped && (back+point+seed())%20 != 0 {
					continue
				}
				if stopped = n.until(point, (*Swap).Apply); !stopped && order != "wipe" {
					n.runs(l)
				}
				other := map[string]string{"rebuild": "new", "rollback": "old", "wipe": placeholderText}[order]
				files := n.count(other)
				died = n.until(back, (*Swap).Revert)
				n.until(0, (*Swap).Revert)
				n.want(fmt.Sprint("points ", point, " ", back), was)
				if done, err := n.swap().Done(); done || err != nil || n.count(other) != files {
					t.Fatalf("points %d %d: done %t, %v; beside it %v", point, back, done, err, n.files(false))
				}
			}
			n.runs(l)
			ran := n.files(true)
			n.until(0, (*Swap).Revert)
			must(t, n.swap().Abandon())
			n.want("once more, after the old server has run", ran)
		}
	})
}

// TestOldServerRunsBeforeItIsNoted: all is back, the process dies before the journal says so, and
// somebody starts the server by hand.
func TestOldServerRunsBeforeItIsNoted(t *testing.T) {
	for _, l := range layouts() {
		n := newNode(t, l)
		n.until(0, (*Swap).Apply)
		placed := n.journal
		n.until(0, (*Swap).Revert)
		n.runs(l)
		ran := n.files(true)
		n.journal = placed
		n.until(0, (*Swap).Revert)
		n.want(fmt.Sprintf("%+v", l), ran)
	}
}

// TestStrangersAreSetAside: what a server leaves that was started by hand in the middle of a swap
// stops that, and gets neither beside the old data nor among those in quarantine.
func TestStrangersAreSetAside(t *testing.T) {
	everySwap(t, func(t *testing.T, l layout, _ string, fresh func() *node) {
		if !l.mount && !l.logs {
			return
		}
		n := fresh()
		was, beside := n.files(true), n.files(false)
		for point := 1; len(n.sets()) > 0 && l.mount || exists(n.at("logs/bin.index")); point++ {
			n.until(point, (*Swap).Apply)
		}
		logs := map[bool]string{false: "mysql", true: "logs"}[l.logs]
		n.put(logs+"/bin.index", "by hand")
		n.put(logs+"/bin.9", "by hand")
		n.look = n.unmixed
		if err := n.swap().Apply(); err == nil {
			t.Fatal("the swap has gone on")
		}
		n.until(0, (*Swap).Revert)
		n.want("back", was)
		for _, name := range []string{"bin.index", "bin.9"} {
			beside[filepath.Join(logs, ".resilver/old/found-"+n.swap().ID, name)] = "by hand"
		}
		if got := n.files(false); !maps.Equal(got, beside) {
			t.Errorf("beside them are\n%v, want\n%v", got, beside)
		}
	})
}

// TestBackAndForth: a second rollback goes forward again, and pruning leaves nothing of the other data.
func TestBackAndForth(t *testing.T) {
	for _, l := range layouts() {
		n := newNode(t, l)
		old := n.files(true)
		n.rebuilt()
		fresh := n.files(true)
		for i, want := range []map[string]string{old, fresh, old} {
			n.rollsBack(fmt.Sprint("back", i))
			n.rebuilt()
			n.want(fmt.Sprintf("%+v, rollback %d", l, i), want)
		}
		kept, err := n.p.Quarantined()
		must(t, err)
		for _, shelf := range kept[0].ExternalQuarantines {
			must(t, datadir.DiscardExternalQuarantine(shelf, kept[0].ID, n.p.Live.UID))
		}
		if must(t, n.p.Discard(kept[0].Ref)); len(n.files(false)) > 0 {
			t.Errorf("%+v: left: %v", l, n.files(false))
		}
	}
}

// TestReturningIsRefused: data in quarantine of which something is missing, or that the server
// would not find, do not go live.
func TestReturningIsRefused(t *testing.T) {
	for text, spoil := range map[string]func(n *node){
		"no such file":                          func(n *node) { must(t, os.RemoveAll(n.at("far/b/.resilver/old/r1"))) },
		"gone.ibd of old datadir r1 is missing": func(n *node) { must(t, os.Remove(n.at("far/b/.resilver/old/r1/gone.ibd"))) },
		"no file ibdata1":                       func(n *node) { must(t, os.Remove(n.at("logs/.resilver/old/r1/ibdata1"))) },
		"does not expect":                       func(n *node) { n.parts = n.parts[:0] },
		"gone.ibd already exists":               func(n *node) { n.put("far/b/gone.ibd", foreign) },
		"old datadir r1 has no files in": func(n *node) {
			n.put("undo/bin.1", "new")
			part, err := Find(n.p, n.at("undo"), ownNames)
			must(t, err)
			n.parts = append(n.parts, part)
		},
	} {
		n := newNode(t, layout{logs: true, home: true, far: true})
		n.rebuilt()
		n.parts = n.parts[:1]
		spoil(n)
		kept, err := n.p.Quarantined()
		must(t, err)
		_, err = ForRollback(n.p, kept[0], n.parts, n.tablespaces())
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
		others := n.count(foreign)
		n.wipes()
		n.until(0, (*Swap).Apply)
		s := n.swap()
		for range 2 {
			must(t, s.Discard(n.p))
		}
		if is, err := IsPlaceholder(s.DataHomeDir()); !is || len(n.files(false)) > 0 || n.count("old") > 0 || n.count(foreign) != others {
			t.Fatalf("%+v: a placeholder: %t, %v; in service %v, beside it %v", l, is, err, n.files(true), n.files(false))
		}
		dir, err := datadir.Inspect(n.p.Live.Path)
		if err != nil || dir.Owner != n.p.Live.Owner || dir.Mode != n.p.Live.Mode {
			t.Errorf("%+v: the placeholder is %+v, %v", l, dir, err)
		}
		n.p.Live = dir
		newDatadir(t, n.p.Path(datadir.NameNew), "new")
		s = swapOf(t, n.p, s.Dirs...)
		for _, part := range s.Dirs {
			must(t, part.StageFrom(s.Copy, noReserve))
		}
		must(t, s.Apply())
		for range 2 {
			must(t, s.DropPlaceholder(n.p))
		}
		if !slices.Equal(n.sets(), []string{"new"}) || len(n.files(false)) > 0 {
			t.Errorf("%+v: in service %v, beside it %v", l, n.files(true), n.files(false))
		}
	}
}

// TestDataAreNoPlaceholder: whatever the journal says, they are kept.
func TestDataAreNoPlaceholder(t *testing.T) {
	for _, l := range layouts() {
		n := newNode(t, l)
		files := n.count("old")
		n.until(0, (*Swap).Apply)
		for range 2 {
			must(t, n.swap().DropPlaceholder(n.p))
		}
		if kept, err := n.p.Quarantined(); len(kept) != 1 || n.count("old") != files {
			t.Errorf("%+v: kept %+v, %v: %v", l, kept, err, n.files(false))
		}
	}
}

// TestSystemTablespaceIsMetFirst: it leaves the datadir last and comes first, forward and back, so
// that a server which finds anything there meets its lock.
func TestSystemTablespaceIsMetFirst(t *testing.T) {
	n := newNode(t, layout{mount: true})
	n.look = func() {
		if _, err := datadir.LockSystemTablespace(n.p.Live.Path); len(n.sets()) > 0 && !errors.As(err, new(*datadir.InUseError)) {
			t.Errorf("%v, beside %v", err, n.files(true))
		}
	}
	locks, err := n.swap().Lock()
	must(t, err)
	must(t, errors.Join(n.swap().Apply(), n.swap().Revert(), locks.Release()))
}

// TestRootsOwnGoesWithTheData: a directory that root has made in a datadir, which mysqld's user can
// neither move nor empty, holds up no swap and no pruning.
func TestRootsOwnGoesWithTheData(t *testing.T) {
	n := newNode(t, layout{mount: true})
	write(t, n.at("mysql/dump/all.sql"), "old")
	n.until(0, (*Swap).Apply)
	if must(t, n.swap().Discard(n.p)); n.count("old") > 0 {
		t.Errorf("left: %v, %v", n.files(true), n.files(false))
	}
}
