package rebuild

import (
	"context"
	"strings"

	"resilver/healing/journal"
	"resilver/healing/private"
	"resilver/watchdog"
)

// readExtensions reads what schema mysql says of this node alone: of a dead server what
// was kept. Nothing depends on it: where it is not known the copy has the donor's,
// and log and history say so. An empty server has nothing of its own: the accounts
// that it gets may log in by plugins which the donor has.
func (r *Rebuild) readExtensions(ctx context.Context, dead bool) error {
	if r.j.Provision {
		return nil
	}
	var err error
	if dead {
		last, _ := r.o.Last() // it was read a moment ago
		r.extensions, err = last.KnownExtensions()
	} else {
		r.extensions, err = r.o.Server.Extensions(ctx)
	}
	if err == nil {
		return nil
	}
	r.log.Warn("what is this node's own in schema mysql is not known, and the copy keeps the donor's", "error", err)
	return r.note(func(j *journal.Journal) {
		j.Record.Extensions = &watchdog.Extensions{Foreign: "plugins: " + err.Error()}
	})
}

// keptExtensions is what the copy was given of it, for history.
func (r *Rebuild) keptExtensions(out private.Rehearsed) *watchdog.Extensions {
	if len(out.Kept) == 0 && len(out.Foreign) == 0 {
		return r.j.Record.Extensions
	}
	own := &watchdog.Extensions{Kept: out.Kept}
	if len(out.Foreign) > 0 {
		own.Foreign = strings.Join(out.Foreign, ", ") + ": the copy did not take this node's"
		r.log.Warn("the copy keeps what the donor had in schema mysql", "tables", out.Foreign)
	}
	return own
}
