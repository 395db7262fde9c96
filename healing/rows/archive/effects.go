package archive

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
)

// maxDescriptions bounds what is told of very many transactions.
const maxDescriptions = 50

// Effects are what these transactions do, all together: harmless only where each
// of them is.
func (f *ErrantTransactions) Effects(ctx context.Context) (binlog.Effect, error) {
	all := binlog.Effect{Dataless: true}
	var idle []string // what the harmless ones do, of interest only where there are no others
	for _, t := range f.transactions {
		d, err := f.effectOf(ctx, t)
		if err != nil {
			return binlog.Effect{}, err
		}
		all.Partial = all.Partial || d.Partial
		to := &all.Descriptions
		if d.Dataless {
			to = &idle
		}
		for _, what := range d.Descriptions {
			if len(*to) < maxDescriptions && !slices.Contains(*to, what) {
				*to = append(*to, what)
			}
		}
		all.Dataless = all.Dataless && d.Dataless
	}
	if all.Dataless {
		all.Descriptions = idle
	}
	return all, nil
}

func (f *ErrantTransactions) effectOf(ctx context.Context, t binlog.Transaction) (binlog.Effect, error) {
	effect, err := binlog.Describe(t, f.finder.Self.ServerID)
	if err == nil && effect.Dataless && len(effect.Emptied) > 0 {
		effect.Dataless, err = f.finder.allVolatile(ctx, effect.Emptied)
	}
	return effect, err
}

// allVolatile says that no rows of these tables were to last, here and at the primary: a table is
// of engine MEMORY, which a restart empties, so that servers log it themselves when they find
// it so; or it is gone. A dead server and an older release do not tell, and then they count as
// data.
func (t *Finder) allVolatile(ctx context.Context, tables []binlog.Table) (bool, error) {
	if t.durable == nil {
		here, err := t.Objects(ctx)
		var there []string
		if err == nil {
			there, err = t.PrimaryObjects(ctx)
		}
		if errors.Is(err, mysql.ErrDown) || errors.Is(err, model.ErrOlderRelease) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		t.durable = map[string]bool{}
		add := func(key string, lasts bool) {
			key = strings.ToLower(key) // lower_case_table_names
			t.durable[key] = t.durable[key] || lasts
		}
		for _, o := range here {
			add(o.Key(), o.Engine != "MEMORY")
		}
		for _, key := range there {
			add(key, !slices.ContainsFunc(t.PrimaryContents.MemoryTables, func(m model.TableName) bool { return key == "table "+m.String() }))
		}
	}
	return !slices.ContainsFunc(tables, func(table binlog.Table) bool {
		name := model.TableName(table).String()
		lasts, known := t.durable[strings.ToLower("table "+name)]
		return lasts || !known && (!plainName.MatchString(name) || systemTable.MatchString(name))
	}), nil
}

// Only of a plain name it is certain that it would be found: a log has others as the client
// wrote them, in its character set. The server's own tables are in no list.
var (
	plainName   = regexp.MustCompile(`^[\w$.-]+$`)
	systemTable = regexp.MustCompile(`(?i)^(mysql|sys|performance_schema|information_schema)\.`)
)

// CheckFullyLogged is an *NotArchivableError where the logs may not have all that these
// transactions did: replayed, they would bring less.
func CheckFullyLogged(d binlog.Effect) error {
	if d.Partial {
		return &NotArchivableError{"binlog_ignore_db or binlog_do_db may have kept rows out of the binary logs; such rows exist only in the datadir"}
	}
	return nil
}
