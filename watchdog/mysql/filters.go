package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
)

// Filter is one replication filter, as the server writes it.
type Filter struct {
	Name string `json:"name"` // such as REPLICATE_DO_DB
	Rule string `json:"rule"`
}

// readFilters reads the filters that were set by statement; one that was emptied
// counts as none.
func (mySQL) readFilters(ctx context.Context, ss *session, channel string) ([]Filter, error) {
	return ss.queryFilters(ctx, `SELECT FILTER_NAME AS name, FILTER_RULE AS rule
		FROM performance_schema.replication_applier_filters
		WHERE CHANNEL_NAME = ? AND FILTER_RULE <> '' AND CONFIGURED_BY LIKE 'CHANGE\\_REPLICATION\\_FILTER%' ORDER BY 1`, channel)
}

// queryFilters reads a list of names and rules.
func (ss *session) queryFilters(ctx context.Context, text string, args ...any) ([]Filter, error) {
	rows, err := ss.query(ctx, "read replication filters", text, args...)
	if err != nil {
		return nil, err
	}
	var out []Filter
	for _, r := range rows {
		out = append(out, Filter{Name: r.text("name"), Rule: r.text("rule")})
	}
	return out, rows.err()
}

// setFilters makes the filters that are set by statement those in want, while
// the applier is stopped: RESET REPLICA ALL leaves the old ones standing. They
// are read back, because a name with a comma in it would not survive the way
// the server writes rules.
func (ss *session) setFilters(ctx context.Context, channel string, want []Filter) error {
	old, err := ss.version.readFilters(ctx, ss, channel)
	if err != nil {
		return err
	}
	var set []Filter
	for _, f := range old {
		if !slices.ContainsFunc(want, func(w Filter) bool { return w.Name == f.Name }) {
			set = append(set, Filter{Name: f.Name})
		}
	}
	for _, f := range append(set, want...) {
		st, err := ss.version.setFilterStatement(channel, f)
		if err != nil {
			return wrapError("set replication filter", err)
		}
		if st.text == "" { // it was set with the source
			continue
		}
		if err := ss.run(ctx, slowLimit, st); err != nil {
			return err
		}
	}
	got, err := ss.version.readFilters(ctx, ss, channel)
	if err != nil {
		return err
	}
	if !slices.Equal(got, want) {
		return errors.New("set replication filters: the server reports different filters afterwards")
	}
	return nil
}

func (mySQL) setFilterStatement(channel string, f Filter) (statement, error) {
	rule, err := formatFilterRule(f)
	text := "CHANGE REPLICATION FILTER " + f.Name + " = (" + rule + ") FOR CHANNEL ?"
	return statement{"set replication filter", text, []any{channel}}, err
}

// formatFilterRule writes a rule as the statement wants it.
func formatFilterRule(f Filter) (string, error) {
	list, sep := f.Rule, ","
	var write func(one string) (string, bool)
	switch f.Name {
	case "REPLICATE_DO_DB", "REPLICATE_IGNORE_DB":
		write = func(db string) (string, bool) { return quote.Identifier(db), true }
	case "REPLICATE_DO_TABLE", "REPLICATE_IGNORE_TABLE":
		write = func(name string) (string, bool) {
			db, table, ok := strings.Cut(name, ".")
			return quote.Identifier(db) + "." + quote.Identifier(table), ok
		}
	case "REPLICATE_WILD_DO_TABLE", "REPLICATE_WILD_IGNORE_TABLE":
		write = func(pattern string) (string, bool) { return quote.Literal(pattern), true }
	case "REPLICATE_REWRITE_DB":
		list, sep = strings.Trim(f.Rule, "()"), "),("
		write = func(pair string) (string, bool) {
			from, to, ok := strings.Cut(pair, ",")
			return "(" + quote.Identifier(from) + ", " + quote.Identifier(to) + ")", ok
		}
	default:
		return "", fmt.Errorf("unknown filter %q", f.Name)
	}
	if f.Rule == "" {
		return "", nil
	}
	var parts []string
	for one := range strings.SplitSeq(list, sep) {
		part, ok := write(one)
		if !ok {
			return "", fmt.Errorf("rule %q of %s cannot be read", f.Rule, f.Name)
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, ", "), nil
}
