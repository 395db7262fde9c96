package repair

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Versions of the marker. Releases that wrote version 1 skipped transactions that could not be applied, so no log
// shows which rows such a datadir lacks.
const (
	markerVersionSkipped = 1
	markerVersion        = 2
)

const restoreTimeout = time.Minute

// marker is a file in the datadir, so that it moves with the data. It exists from before a repair writes its first row
// until the affected tables have been compared with the primary's.
type marker struct {
	Version int         `json:"version"`
	Rebuild string      `json:"rebuild"`
	Since   state.Stamp `json:"since"`
	// At is when rows were last repaired. Older releases do not set it.
	At state.Stamp `json:"at"`
	// Tables still have to be compared. It is empty if only the primary's own rows were written.
	Tables []model.TrackedTable `json:"tables"`
	// SuperReadOnly means that super_read_only was on before the repair.
	SuperReadOnly bool `json:"super_read_only"`
	// Scan is set by an older release, and means that Tables need no comparison.
	Scan bool `json:"scan,omitempty"`
}

// readMarker reads the file in which row repairs record the tables that they have changed in a datadir. It returns nil
// if there is none.
func readMarker(dir string) (*marker, error) {
	data, err := datadir.ReadRepairMarker(dir)
	if err != nil || data == nil {
		return nil, err
	}

	m := new(marker)
	if err := json.Unmarshal(data, m); err != nil {
		return nil, fmt.Errorf("read the row repair record: %w", err)
	}
	if m.Version != markerVersion && m.Version != markerVersionSkipped {
		return nil, fmt.Errorf("the row repair record has version %d, but this release reads version %d", m.Version, markerVersion)
	}

	if m.Scan { // an older release set this to say that the tables need no comparison
		m.Scan = false
		m.Tables = nil
	}
	return m, nil
}

// readRepairableMarker reads a datadir's record of row repairs, or returns nil if there is none. It fails if the record
// shows that an older release skipped rows, because only a clone can fix such data.
func readRepairableMarker(dir string) (*marker, error) {
	m, err := readMarker(dir)
	if m != nil && m.Version == markerVersionSkipped {
		return nil, errors.New("a row repair by an older release skipped rows")
	}
	return m, err
}

func (m *marker) save(dir string) error {
	m.Version = markerVersion
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return datadir.WriteRepairMarker(dir, data)
}

// Unverified lists the tables that a repair or its failed transactions have changed, and that have not been compared
// with the primary's since.
type Unverified struct {
	Tracked []model.TrackedTable
	// Tables is for the caller to fill in with the tables that may hold those rows now.
	Tables []model.TableName
	// At is the time after which a comparison must have begun to count.
	At state.Stamp

	marker marker
	dir    string
}

// LoadUnverified returns the tables in a datadir that row repairs have changed, and that have not been compared with
// the primary's since. It returns nil if the datadir has no repair marker. It also returns nil if an older release
// skipped rows, because a comparison cannot verify such data.
func LoadUnverified(dir string) (*Unverified, error) {
	m, err := readMarker(dir)
	if err != nil || m == nil || m.Version == markerVersionSkipped {
		return nil, err
	}

	if m.At.IsZero() {
		m.At = m.Since
	}
	if now := time.Now(); m.At.After(now.Add(time.Minute)) { // the clock has been set back
		m.At = state.StampOf(now)
		if err := m.save(dir); err != nil {
			return nil, err
		}
	}
	return &Unverified{Tracked: m.Tables, At: m.At, marker: *m, dir: dir}, nil
}

var errRepairedAgain = errors.New("another row repair ran in the meantime")

// MarkCompared records that the repaired tables have been compared with the primary's. It does so by removing the
// repair marker, the file in the datadir that lists them. It fails if another repair has changed the marker since it
// was loaded. The caller must first save any differences that the comparison has found.
func (u *Unverified) MarkCompared() error {
	current, err := readMarker(u.dir)
	if err != nil {
		return err
	}
	if current == nil || current.Rebuild != u.marker.Rebuild || !slices.Equal(namesOf(current.Tables), namesOf(u.Tracked)) {
		return errRepairedAgain
	}
	return datadir.RemoveRepairMarker(u.dir)
}

// MarkUnverified makes the background scan compare tables with the primary's, as if they had been repaired. It adds
// them to the repair marker file in the datadir dir, and creates that file if necessary.
func MarkUnverified(dir string, tables []model.TrackedTable) error {
	m, err := readMarker(dir)
	if err != nil {
		return err
	}
	if m == nil {
		now := state.StampOf(time.Now())
		m = &marker{Since: now, At: now}
	}

	m.add(tables)
	return m.save(dir)
}

// add adds tables to the marker's list of tables that must be compared, without duplicates. It sets m.At, the time of
// the last repair, to now.
func (m *marker) add(tables []model.TrackedTable) {
	for _, t := range tables {
		sameTable := func(other model.TrackedTable) bool {
			return other.TableName == t.TableName && slices.Equal(other.IDs, t.IDs)
		}
		if !slices.ContainsFunc(m.Tables, sameTable) {
			m.Tables = append(m.Tables, t)
		}
	}
	m.At = state.StampOf(time.Now())
}

// DataCondition returns the health condition that results from row repairs in the datadir dir, or nil if there is none.
// It reads the repair marker, the file in which repairs are recorded. The condition is RowsUnverified until the
// repaired tables have been compared with the primary's. It is RepairUnfinished if a repair by an older release skipped
// rows, or if the marker is unreadable.
func DataCondition(dir string) *state.Condition {
	m, err := readMarker(dir)
	path := filepath.Join(dir, datadir.RepairMarkerName)

	switch {
	case err != nil:
		return &state.Condition{ID: state.RepairUnfinished, Path: path, Quoted: "cannot determine which rows were repaired: " + err.Error()}
	case m == nil:
		return nil
	case m.Version == markerVersionSkipped:
		return &state.Condition{ID: state.RepairUnfinished, Path: path, Since: m.Since, Quoted: model.AbbreviateList(namesOf(m.Tables))}
	case len(m.Tables) > 0:
		return &state.Condition{ID: state.RowsUnverified, Since: m.Since, Quoted: model.AbbreviateList(namesOf(m.Tables))}
	}
	return nil
}

func namesOf[T fmt.Stringer](tables []T) (out []string) {
	for _, t := range tables {
		out = append(out, t.String())
	}
	return out
}

// RestoreSuperReadOnly turns super_read_only back on if it was on before a row repair. It learns that from the repair
// marker, a file in the datadir dir. An error is only logged: if mysqld has stopped, the repair's change of that
// variable is gone anyway.
func RestoreSuperReadOnly(ctx context.Context, server mysqld.Repairer, dir string, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()

	m, err := readMarker(dir)
	if err == nil && m != nil && m.SuperReadOnly {
		err = server.RestoreSuperReadOnly(ctx)
	}
	if err != nil {
		log.Warn("cannot restore super_read_only", "error", err)
	}
}
