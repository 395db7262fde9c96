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

// maxDescriptions limits the description of very many transactions.
const maxDescriptions = 50

// Effects summarises what the transactions do. The result's Dataless is set only if none of them changes data. If some
// do change data, the descriptions cover only those.
func (e *ErrantTransactions) Effects(ctx context.Context) (binlog.Effect, error) {
	total := binlog.Effect{Dataless: true}
	var datalessDescriptions []string
	for _, t := range e.transactions {
		effect, err := e.effectOf(ctx, t)
		if err != nil {
			return binlog.Effect{}, err
		}

		total.Partial = total.Partial || effect.Partial
		total.Dataless = total.Dataless && effect.Dataless
		if effect.Dataless {
			datalessDescriptions = addDescriptions(datalessDescriptions, effect.Descriptions)
		} else {
			total.Descriptions = addDescriptions(total.Descriptions, effect.Descriptions)
		}
	}

	if total.Dataless {
		total.Descriptions = datalessDescriptions
	}
	return total, nil
}

// addDescriptions appends the descriptions that are new, up to maxDescriptions.
func addDescriptions(list, more []string) []string {
	for _, description := range more {
		if len(list) < maxDescriptions && !slices.Contains(list, description) {
			list = append(list, description)
		}
	}
	return list
}

// effectOf returns what one transaction does. A transaction that empties tables counts as changing no data only if each
// of them is a MEMORY table or does not exist.
func (e *ErrantTransactions) effectOf(ctx context.Context, t binlog.Transaction) (binlog.Effect, error) {
	effect, err := binlog.Describe(t, e.finder.Self.ServerID)
	if err == nil && effect.Dataless && len(effect.Emptied) > 0 {
		effect.Dataless, err = e.finder.allVolatile(ctx, effect.Emptied)
	}
	return effect, err
}

// allVolatile reports whether each table is a MEMORY table or does not exist, both on this server and on the primary.
// Emptying such a table loses no data: a restart empties MEMORY tables, and the server then logs that automatically.
// The result is false if the tables cannot be listed, because a server is down.
func (f *Finder) allVolatile(ctx context.Context, tables []binlog.Table) (bool, error) {
	if f.durable == nil {
		err := f.loadDurableTables(ctx)
		if errors.Is(err, mysql.ErrDown) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
	}

	for _, table := range tables {
		name := model.TableName(table).String()
		durable, listed := f.durable[strings.ToLower("table "+name)]
		mayBeUnlisted := !plainName.MatchString(name) || systemTable.MatchString(name)
		if durable || !listed && mayBeUnlisted {
			return false, nil
		}
	}
	return true, nil
}

// loadDurableTables fills in f.durable, which says for each table whether its rows survive a restart. It covers the
// tables and other database objects of this server and of the primary. An entry is false only for a table that is a
// MEMORY table on each server that has it.
func (f *Finder) loadDurableTables(ctx context.Context) error {
	local, err := f.Objects(ctx)
	if err != nil {
		return err
	}
	onPrimary, err := f.PrimaryObjects(ctx)
	if err != nil {
		return err
	}

	f.durable = map[string]bool{}
	add := func(key string, durable bool) {
		key = strings.ToLower(key) // lower_case_table_names may be set
		f.durable[key] = f.durable[key] || durable
	}
	for _, object := range local {
		add(object.Key(), object.Engine != "MEMORY")
	}
	for _, key := range onPrimary {
		inMemory := slices.ContainsFunc(f.PrimaryContents.MemoryTables, func(t model.TableName) bool { return key == "table "+t.String() })
		add(key, !inMemory)
	}
	return nil
}

// A table that is not listed may still exist. The binary log has names with special characters in the client's
// character set, so they may not match, and system tables are never listed.
var (
	plainName   = regexp.MustCompile(`^[\w$.-]+$`)
	systemTable = regexp.MustCompile(`(?i)^(mysql|sys|performance_schema|information_schema)\.`)
)

// CheckFullyLogged returns a *NotArchivableError if binary log filters may have omitted some of the transactions'
// changes, so that a replay would be incomplete.
func CheckFullyLogged(effect binlog.Effect) error {
	if effect.Partial {
		return &NotArchivableError{"binlog_ignore_db or binlog_do_db may have kept rows out of the binary logs; such rows exist only in the datadir"}
	}
	return nil
}
