package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/mysql/rowlog"
)

// AlreadyHasRows says that the transaction at which the applier has stopped meets only what it would
// leave behind: rows to add that are here already, with the same values, and rows to remove that
// are gone. JSON is not held against the log, which has it in a form of its own.
func (s *Server) AlreadyHasRows(ctx context.Context) (bool, error) {
	return inSession(ctx, s, func(ss *session) (bool, error) {
		r := restoreTx{ss: ss}
		if err := r.read(ctx, 0); errors.Is(err, ErrNotRowError) {
			return false, nil
		} else if err != nil || len(r.foreign) > 0 || r.stopped.cut {
			return false, err
		}
		for _, st := range r.states {
			for changes := range slices.Chunk(st.changes, atOnce) {
				if fits, err := st.changesAreCompatible(ctx, ss, changes); err != nil || !fits {
					return false, err
				}
			}
		}
		return true, nil
	})
}

// changesAreCompatible says that rows which are changed are here, and that those with something unique of a new
// one are that very row, or the one that is changed to it. One that is to be removed may be gone.
func (st *rowState) changesAreCompatible(ctx context.Context, ss *session, changes []rowlog.Change) (bool, error) {
	var parts []string
	for _, c := range changes {
		if c.After == nil {
			continue
		}
		var fits string
		if c.Before != nil {
			before, err := st.expect(c.Before)
			if err != nil {
				return false, err
			}
			fits = before.keys[0]
			parts = append(parts, fmt.Sprintf("(SELECT COUNT(*) > 0 AS fits FROM %s WHERE %s)", st.name(), fits))
		} else {
			var err error
			if fits, err = st.matchAllColumns(c.After); err != nil {
				return false, err
			}
		}
		after, err := st.expect(c.After)
		if err != nil {
			return false, err
		}
		for k, is := range after.keys {
			if is != "" {
				parts = append(parts, fmt.Sprintf("(SELECT %s AS fits FROM %s FORCE INDEX (%s) WHERE %s)", fits, st.name(), quote.Identifier(st.unique[k].name), is))
			}
		}
	}
	if len(parts) == 0 {
		return true, nil
	}
	rows, err := ss.queryWithin(ctx, localChunkTimeout, "look for rows of "+st.String(), strings.Join(parts, " UNION ALL "))
	if err != nil {
		return false, err
	}
	return !slices.ContainsFunc(rows, func(r *row) bool { return !r.yes("fits") }), rows.err()
}

// matchAllColumns is a condition for all values of a row.
func (st *rowState) matchAllColumns(image *rowlog.Image) (string, error) {
	var all []string
	for at, c := range st.all {
		text, there, err := image.Text(at, c.unsigned)
		if errors.Is(err, rowlog.ErrNoKey) && c.kind == kindJSON {
			continue
		}
		if err != nil || !there {
			return "", errors.Join(err, fmt.Errorf("the row event lacks column %s of %s", c.name, st))
		}
		name := quote.Identifier(c.name)
		if text == nil {
			all = append(all, name+" IS NULL")
			continue
		}
		value, err := c.literal(c.padded(*text))
		if err != nil {
			return "", err
		}
		if strings.HasPrefix(*text, "0x") && c.kind != kindUUIDOrInet { // else equal by a collation would do
			name, value = "HEX("+name+")", "'"+strings.TrimPrefix(c.padded(*text), "0x")+"'"
		}
		all = append(all, name+" <=> "+value)
	}
	return strings.Join(all, " AND "), nil
}
