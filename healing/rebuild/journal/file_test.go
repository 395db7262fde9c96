package journal

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"resilver/config/secret"
	"resilver/healing/node/datadir"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

func TestJournalIsSavedLoadedAndRemoved(t *testing.T) {
	dir := t.TempDir()
	j := Journal{Token: 7, ClusterID: "c", Step: state.StepSwap, CopyInfo: CopyInfo{Record: model.Record{ID: "r1"}, OldServer: OldServer{Live: datadir.Ref{Path: "/d", Dev: 1, Ino: 2}}}, SwapState: SwapState{PreviousAccess: &mysql.AccessState{ReadOnly: true}}}
	if err := j.Save(dir, time.Now()); err != nil {
		t.Fatal(err)
	}
	got, err := Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	if got.Token != 7 || got.Step != state.StepSwap || got.Record.ID != "r1" || got.Live != j.Live || !got.PreviousAccess.ReadOnly {
		t.Errorf("read back %+v", got)
	}
	if err := Remove(dir); err != nil {
		t.Fatal(err)
	}
	if got, err := Load(dir); got != nil || err != nil {
		t.Errorf("after removal: %v, %v", got, err)
	}
}

// TestJournalVersionIsRefusedByOlderSidecars checks that the version is above 7. Older sidecars read up to that
// version, and would mistake a partial swap for one that has not begun.
func TestJournalVersionIsRefusedByOlderSidecars(t *testing.T) {
	j := Journal{Version: 1, Step: state.StepSwap}
	if err := j.Save(t.TempDir(), time.Now()); err != nil || j.Version <= 7 {
		t.Errorf("version %d, %v", j.Version, err)
	}
}

func TestInvariant13JournalHoldsNoSecret(t *testing.T) {
	dir := t.TempDir()
	j := Journal{CopyInfo: CopyInfo{Source: mysql.SourceConfig{User: "repl", Password: secret.New("hunter2")}}}
	if err := j.Save(dir, time.Now()); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(Path(dir))
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(b), "hunter2") {
		t.Error("the journal contains the password")
	}
	info, err := os.Stat(Path(dir))
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
}

func TestDamagedOrNewerJournalIsRefused(t *testing.T) {
	for name, text := range map[string]string{"damaged": "{", "newer": `{"version": 99}`, "no version": `{}`} {
		dir := t.TempDir()
		if err := os.WriteFile(Path(dir), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Load(dir); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

// TestJournalIsSavedInItsReserveOnAFullDisk checks that repeated writes to the reserved space each replace the journal,
// and never free a block that another process could take.
func TestJournalIsSavedInItsReserveOnAFullDisk(t *testing.T) {
	dir := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	allocatedBlocks := func() (blocks int64) {
		for _, path := range []string{Path(dir), reservePath(dir)} {
			var st unix.Stat_t
			must(unix.Stat(path, &st))
			blocks += st.Blocks
		}
		return blocks
	}
	must(ReserveSpace(dir))
	must((&Journal{Token: 1}).Save(dir, time.Now()))
	before := allocatedBlocks()
	for token := uint64(2); token < 20; token++ {
		j := Journal{Token: token, Version: version, CopyInfo: CopyInfo{Executed: strings.Repeat("x", int(token)*700)}}
		b, err := json.Marshal(&j)
		must(err)
		must(saveInReserve(dir, padded(b, paddingUnit)))
		got, err := Load(dir)
		must(err)
		if got.Token != token || got.Executed != j.Executed {
			t.Fatalf("journal %d is read back as %d", token, got.Token)
		}
		if now := allocatedBlocks(); now < before {
			t.Fatalf("%d blocks have come free for others", before-now)
		}
	}
	must(ReserveSpace(dir))
	if info, err := os.Stat(reservePath(dir)); err != nil || info.Size() < reserveBytes {
		t.Errorf("the reserve was not restored: %v, %v", info, err)
	}
}

// TestTooSmallReserveLeavesTheJournalUnchanged checks that the write fails instead of growing the reserve.
func TestTooSmallReserveLeavesTheJournalUnchanged(t *testing.T) {
	dir := t.TempDir()
	if err := (&Journal{Token: 1}).Save(dir, time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(reservePath(dir), []byte("small"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := overwrite(reservePath(dir), padded([]byte("{}"), paddingUnit)); err == nil {
		t.Error("the reserve has grown")
	}
	if got, err := Load(dir); err != nil || got.Token != 1 {
		t.Errorf("the journal is %+v, %v", got, err)
	}
}
