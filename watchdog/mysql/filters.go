package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

// Filter is one replication filter, in the form in which the server prints it.
type Filter struct {
	Name string `json:"name"` // such as REPLICATE_DO_DB
	Rule string `json:"rule"`
}

// DelayAndFilters returns those two settings as the server would report them.
func (c SourceConfig) DelayAndFilters() *state.SourceStatus {
	var rules []string
	for _, filter := range c.Filters {
		rules = append(rules, filter.Name+"="+filter.Rule)
	}
	return &state.SourceStatus{Delay: time.Duration(c.Delay) * time.Second, Filters: strings.Join(rules, "; ")}
}

// readFilters returns the filters that were set with CHANGE REPLICATION FILTER. It leaves out those with an empty rule.
func (mySQL) readFilters(ctx context.Context, ss *session, channel string) ([]Filter, error) {
	return ss.queryFilters(ctx, `SELECT FILTER_NAME AS name, FILTER_RULE AS rule
		FROM performance_schema.replication_applier_filters
		WHERE CHANNEL_NAME = ? AND FILTER_RULE <> '' AND CONFIGURED_BY LIKE 'CHANGE\\_REPLICATION\\_FILTER%' ORDER BY 1`, channel)
}

// queryFilters runs a query that lists replication filters, and returns one Filter per row. The query must return the
// columns "name" and "rule".
func (ss *session) queryFilters(ctx context.Context, query string, args ...any) ([]Filter, error) {
	rows, err := ss.query(ctx, "read replication filters", query, args...)
	if err != nil {
		return nil, err
	}
	var filters []Filter
	for _, r := range rows {
		filters = append(filters, Filter{Name: r.text("name"), Rule: r.text("rule")})
	}
	return filters, rows.err()
}

// setFilters sets the given replication filters on a channel. It removes the other filters that were set with SQL,
// because RESET REPLICA ALL does not. The applier must be stopped.
//
// Afterwards it reads the filters back, and fails if they differ from the given ones. The given rules are
// comma-separated lists as the server prints them, so a name that contains a comma can be misread.
func (ss *session) setFilters(ctx context.Context, channel string, want []Filter) error {
	current, err := ss.version.readFilters(ctx, ss, channel)
	if err != nil {
		return err
	}
	var removals []Filter
	for _, filter := range current {
		if !slices.ContainsFunc(want, func(wanted Filter) bool { return wanted.Name == filter.Name }) {
			removals = append(removals, Filter{Name: filter.Name})
		}
	}

	for _, filter := range append(removals, want...) {
		stmt, err := ss.version.setFilterStatement(channel, filter)
		if err != nil {
			return wrapError("set replication filter", err)
		}
		if stmt.text == "" { // the filter is an option of CHANGE MASTER, which has already run
			continue
		}
		if err := ss.run(ctx, slowTimeout, stmt); err != nil {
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

// setFilterStatement returns the CHANGE REPLICATION FILTER statement that sets one filter of a channel. An empty rule
// removes the filter.
func (mySQL) setFilterStatement(channel string, filter Filter) (statement, error) {
	rule, err := formatFilterRule(filter)
	text := "CHANGE REPLICATION FILTER " + filter.Name + " = (" + rule + ") FOR CHANNEL ?"
	return statement{"set replication filter", text, []any{channel}}, err
}

// formatFilterRule converts a rule from the form that the server prints to the syntax of CHANGE REPLICATION FILTER.
func formatFilterRule(filter Filter) (string, error) {
	list, separator := filter.Rule, ","
	var quoteItem func(item string) (string, bool)
	switch filter.Name {
	case "REPLICATE_DO_DB", "REPLICATE_IGNORE_DB":
		quoteItem = func(db string) (string, bool) { return quote.Identifier(db), true }
	case "REPLICATE_DO_TABLE", "REPLICATE_IGNORE_TABLE":
		quoteItem = func(name string) (string, bool) {
			db, table, ok := strings.Cut(name, ".")
			return quote.Identifier(db) + "." + quote.Identifier(table), ok
		}
	case "REPLICATE_WILD_DO_TABLE", "REPLICATE_WILD_IGNORE_TABLE":
		quoteItem = func(pattern string) (string, bool) { return quote.Literal(pattern), true }
	case "REPLICATE_REWRITE_DB":
		list, separator = strings.Trim(filter.Rule, "()"), "),("
		quoteItem = func(pair string) (string, bool) {
			from, to, ok := strings.Cut(pair, ",")
			return "(" + quote.Identifier(from) + ", " + quote.Identifier(to) + ")", ok
		}
	default:
		return "", fmt.Errorf("unknown filter %q", filter.Name)
	}

	if filter.Rule == "" {
		return "", nil
	}
	var parts []string
	for item := range strings.SplitSeq(list, separator) {
		part, ok := quoteItem(item)
		if !ok {
			return "", fmt.Errorf("rule %q of %s cannot be read", filter.Rule, filter.Name)
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, ", "), nil
}
