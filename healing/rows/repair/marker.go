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
	notePassed  = 1
	noteVersion = 2
)

const restoreLimit = time.Minute

// note is in the datadir from before the first row is written until the tables of the
// fault were compared with the primary's. It goes where the data go.
type note struct {
	Version int            `json:"version"`
	Rebuild string         `json:"rebuild"`
	Since   state.Stamp    `json:"since"`
	At      state.Stamp    `json:"at"`     // when such rows were last written; absent: an older release does not say
	Tables  []model.Traced `json:"tables"` // still to be compared; none: what is written is as the primary has it
	// SuperReadOnly says that the variable was on before.
	SuperReadOnly bool `json:"super_read_only"`
	// Scan is of an older release, and says that Tables are not to be compared.
	Scan bool `json:"scan,omitempty"`
}

// noted reads the note of a datadir, nil where there is none.
func noted(dir string) (*note, error) {
	text, err := datadir.RepairNote(dir)
	if err != nil || text == nil {
		return nil, err
	}
	n := new(note)
	if err := json.Unmarshal(text, n); err != nil {
		return nil, fmt.Errorf("read the row repair record: %w", err)
	}
	if n.Version != noteVersion && n.Version != notePassed {
		return nil, fmt.Errorf("the row repair record has version %d, but this release reads version %d", n.Version, noteVersion)
	}
	if n.Scan {
		n.Scan, n.Tables = false, nil
	}
	return n, nil
}

func (n *note) save(dir string) error {
	n.Version = noteVersion
	text, err := json.Marshal(n)
	if err != nil {
		return err
	}
	return datadir.NoteRepair(dir, text)
}

// Unproven are tables whose rows a repair has changed, or whose rows the failed transaction
// changes, and that were not compared with the primary's since.
type Unproven struct {
	Traced []model.Traced
	Tables []model.TableName // that have these rows now, or may have, by whoever has asked the server
	At     state.Stamp       // a comparison that began before that proves nothing
	note   note
	dir    string
}

// Left are the unproven tables of a datadir, nil for none.
func Left(dir string) (*Unproven, error) {
	n, err := noted(dir)
	if err != nil || n == nil || n.Version == notePassed {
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
	return &Unproven{Traced: n.Tables, At: n.At, note: *n, dir: dir}, nil
}

// errAnew means that rows were repaired once more meanwhile.
var errAnew = errors.New("another row repair ran in the meantime")

// Compared forgets the tables: what differs of them is known elsewhere.
func (u *Unproven) Compared() error {
	now, err := noted(u.dir)
	if err == nil && (now == nil || now.Rebuild != u.note.Rebuild || !slices.Equal(namesOf(now.Tables), namesOf(u.Traced))) {
		err = errAnew
	}
	if err != nil {
		return err
	}
	return datadir.ForgetRepair(u.dir)
}

// Leave has tables compared whose rows are in doubt for another reason.
func Leave(dir string, tables []model.Traced) error {
	n, err := noted(dir)
	if err != nil {
		return err
	}
	if now := state.StampOf(time.Now()); n == nil {
		n = &note{Since: now, At: now}
	}
	n.add(tables)
	return n.save(dir)
}

// add takes up tables that are not there yet.
func (n *note) add(tables []model.Traced) {
	for _, t := range tables {
		if !slices.ContainsFunc(n.Tables, func(o model.Traced) bool { return o.TableName == t.TableName && slices.Equal(o.IDs, t.IDs) }) {
			n.Tables = append(n.Tables, t)
		}
	}
	n.At = state.StampOf(time.Now())
}

// Doubt is why the data of a server may not be the primary's, nil for nothing: the tables of
// a repair were not compared yet. An older release may have left rows out, and a note that
// cannot be read may say that.
func Doubt(dir string) *state.Condition {
	n, err := noted(dir)
	switch {
	case err == nil && n == nil:
		return nil
	case err != nil || n.Version == notePassed:
		d := &state.Condition{ID: state.HalfRepaired, Path: filepath.Join(dir, datadir.RepairName)}
		if err != nil {
			d.Quoted = "cannot determine which rows were repaired: " + err.Error()
		} else {
			d.Since, d.Quoted = n.Since, model.Few(namesOf(n.Tables))
		}
		return d
	case len(n.Tables) > 0:
		return &state.Condition{ID: state.RowsUnproven, Since: n.Since, Quoted: model.Few(namesOf(n.Tables))}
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
	ctx, cancel := context.WithTimeout(ctx, restoreLimit)
	defer cancel()
	left, err := noted(dir)
	if err == nil && left != nil && left.SuperReadOnly {
		err = server.CloseForRoot(ctx)
	}
	if err != nil {
		log.Warn("cannot restore super_read_only", "error", err)
	}
}
