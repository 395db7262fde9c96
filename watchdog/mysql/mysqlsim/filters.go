package mysqlsim

import (
	"maps"
	"path"
	"slices"
	"strings"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// filterNames are the replication filters, in the order of SHOW REPLICA STATUS.
var filterNames = []string{
	"replicate_do_db", "replicate_ignore_db", "replicate_do_table", "replicate_ignore_table",
	"replicate_wild_do_table", "replicate_wild_ignore_table", "replicate_rewrite_db",
}

type filter struct {
	rule         string // a list, separated by commas
	configuredBy string // as in MySQL's replication_applier_filters
}

const configuredForChannel = "CHANGE_REPLICATION_FILTER_FOR_CHANNEL"

func (s *Server) addStartupFilter(o option) {
	if !slices.Contains(filterNames, o.name) {
		return
	}
	rule := strings.TrimPrefix(s.filters[o.name].rule+","+o.value, ",")
	s.filters[o.name] = filter{rule, "STARTUP_OPTIONS"}
	if s.engine == MariaDB {
		s.assign(o.name, rule, o.origin)
	}
}

// changeFilters runs MySQL's CHANGE REPLICATION FILTER.
func (s *Server) changeFilters(p *parser) error {
	if s.channel != nil && s.channel.applier.running() {
		return errMustStopSQL
	}
	configuredBy := yesNo(strings.Contains(strings.ToUpper(p.text), "FOR CHANNEL"), configuredForChannel, "CHANGE_REPLICATION_FILTER")
	for more := true; more; more = p.accept(",") {
		name := strings.ToLower(p.name())
		if !slices.Contains(filterNames, name) || !p.accept("=", "(") {
			return p.unexpected()
		}
		rule := ""
		for len(p.tokens) > 0 && !p.accept(")") {
			rule += p.name()
		}
		if name == "replicate_rewrite_db" && rule != "" {
			return unknown("the filter %s", name)
		}
		s.filters[name] = filter{rule, configuredBy}
	}
	return p.end()
}

// forgetChannelFilters follows RESET REPLICA ALL, which keeps the global filters.
func (s *Server) forgetChannelFilters() {
	maps.DeleteFunc(s.filters, func(_ string, f filter) bool { return f.configuredBy == configuredForChannel })
}

// isFiltered reports whether the applier ignores a change.
func (s *Server) isFiltered(change binlogfile.RowChange) bool {
	has := func(name string) bool { return s.filters[name].rule != "" }
	matches := func(name, subject string) bool {
		return slices.ContainsFunc(strings.Split(s.filters[name].rule, ","), func(pattern string) bool {
			if strings.Contains(name, "_wild_") {
				pattern = strings.NewReplacer("%", "*", "_", "?").Replace(pattern)
			}
			matched, _ := path.Match(pattern, subject)
			return matched
		})
	}

	table := change.Schema + "." + change.Table
	switch {
	case has("replicate_do_db") && !matches("replicate_do_db", change.Schema):
		return true
	case !has("replicate_do_db") && matches("replicate_ignore_db", change.Schema):
		return true
	case matches("replicate_do_table", table):
		return false
	case matches("replicate_ignore_table", table):
		return true
	case matches("replicate_wild_do_table", table):
		return false
	}
	return matches("replicate_wild_ignore_table", table) || has("replicate_do_table") || has("replicate_wild_do_table")
}
