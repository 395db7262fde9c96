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

// Versions of the note. With the first, releases went past transactions that could not be
// applied: what these data lack no log tells any more.
const (
	markerVersionSkipped = 1
	markerVersion        = 2
)

const restoreTimeout = time.Minute

// marker is in the datadir from before the first row is written until the tables of the
// fault were compared with the primary's. It goes where the data go.
type marker struct {
	Version int                  `json:"version"`
	Rebuild string               `json:"rebuild"`
	Since   state.Stamp          `json:"since"`
	At      state.Stamp          `json:"at"`     // when such rows were last written; absent: an older release does not say
	Tables  []model.TrackedTable `json:"tables"` // still to be compared; none: what is written is as the primary has it
	// SuperReadOnly says that the variable was on before.
	SuperReadOnly bool `json:"super_read_only"`
	// Scan is of an older release, and says that Tables are not to be compared.
	Scan bool `json:"scan,omitempty"`
}

// readMarker reads the note of a datadir, nil where there is none.
func readMarker(dir string) (*marker, error) {
	text, err := datadir.ReadRepairMarker(dir)
	if err != nil || text == nil {
		return nil, err
	}
	n := new(marker)
	if err := json.Unmarshal(text, n); err != nil {
		return nil, fmt.Errorf("read the row repair record: %w", err)
	}
	if n.Version != markerVersion && n.Version != markerVersionSkipped {
		return nil, fmt.Errorf("the row repair record has version %d, but this release reads version %d", n.Version, markerVersion)
	}
	if n.Scan {
		n.Scan, n.Tables = false, nil
	}
	return n, nil
}

func (n *marker) save(dir string) error {
	n.Version = markerVersion
	text, err := json.Marshal(n)
	if err != nil {
		return err
	}
	return datadir.WriteRepairMarker(dir, text)
}

// Unverified are tables whose rows a repair has changed, or whose rows the failed transaction
// changes, and that were not compared with the primary's since.
type Unverified struct {
	Traced []model.TrackedTable
	Tables []model.TableName // that have these rows now, or may have, by whoever has asked the server
	At     state.Stamp       // a comparison that began before that proves nothing
	marker marker
	dir    string
}

// LoadUnverified are the unproven tables of a datadir, nil for none.
func LoadUnverified(dir string) (*Unverified, error) {
	n, err := readMarker(dir)
	if err != nil || n == nil || n.Version == markerVersionSkipped {
		return nil, err
	}
	if n.At.IsZero() {
		n.At = n.Since
	}
	if now := time.Now(); n.At.After(now.Add(time.Minute)) { // a clock was put back since
		n.At = state.StampOf(now)
		if err := n.save(dir); err != nil {
			return nil, err
		}
	}
	return &Unverified{Traced: n.Tables, At: n.At, marker: *n, dir: dir}, nil
}

// errRepairedAgain means that rows were repaired once more meanwhile.
var errRepairedAgain = errors.New("another row repair ran in the meantime")

// MarkCompared forgets the tables: what differs of them is known elsewhere.
func (u *Unverified) MarkCompared() error {
	now, err := readMarker(u.dir)
	if err == nil && (now == nil || now.Rebuild != u.marker.Rebuild || !slices.Equal(namesOf(now.Tables), namesOf(u.Traced))) {
		err = errRepairedAgain
	}
	if err != nil {
		return err
	}
	return datadir.RemoveRepairMarker(u.dir)
}

// MarkUnverified has tables compared whose rows are in doubt for another reason.
func MarkUnverified(dir string, tables []model.TrackedTable) error {
	n, err := readMarker(dir)
	if err != nil {
		return err
	}
	if now := state.StampOf(time.Now()); n == nil {
		n = &marker{Since: now, At: now}
	}
	n.add(tables)
	return n.save(dir)
}

// add takes up tables that are not there yet.
func (n *marker) add(tables []model.TrackedTable) {
	for _, t := range tables {
		if !slices.ContainsFunc(n.Tables, func(o model.TrackedTable) bool { return o.TableName == t.TableName && slices.Equal(o.IDs, t.IDs) }) {
			n.Tables = append(n.Tables, t)
		}
	}
	n.At = state.StampOf(time.Now())
}

// DataCondition is why the data of a server may not be the primary's, nil for nothing: the tables of
// a repair were not compared yet. An older release may have left rows out, and a note that
// cannot be read may say that.
func DataCondition(dir string) *state.Condition {
	n, err := readMarker(dir)
	switch {
	case err == nil && n == nil:
		return nil
	case err != nil || n.Version == markerVersionSkipped:
		d := &state.Condition{ID: state.RepairUnfinished, Path: filepath.Join(dir, datadir.RepairMarkerName)}
		if err != nil {
			d.Quoted = "cannot determine which rows were repaired: " + err.Error()
		} else {
			d.Since, d.Quoted = n.Since, model.AbbreviateList(namesOf(n.Tables))
		}
		return d
	case len(n.Tables) > 0:
		return &state.Condition{ID: state.RowsUnverified, Since: n.Since, Quoted: model.AbbreviateList(namesOf(n.Tables))}
	}
	return nil
}

func namesOf[T fmt.Stringer](tables []T) (out []string) {
	for _, t := range tables {
		out = append(out, t.String())
	}
	return out
}

// RestoreSuperReadOnly undoes what a repair that died may have left set. A server that does not answer
// has lost it by its end.
func RestoreSuperReadOnly(ctx context.Context, server mysqld.Repairer, dir string, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	left, err := readMarker(dir)
	if err == nil && left != nil && left.SuperReadOnly {
		err = server.RestoreSuperReadOnly(ctx)
	}
	if err != nil {
		log.Warn("cannot restore super_read_only", "error", err)
	}
}
