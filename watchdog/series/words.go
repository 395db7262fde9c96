package series

import (
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Kinds of words.
const (
	Statement = "statement"
	Privilege = "privilege"
	Variable  = "variable"
	Option    = "option"
	Tool      = "tool"
	Error     = "error"
	Syntax    = "syntax"
	Function  = "function"
)

//go:embed words.txt
var text string

// words has who knows a word, by its kind and its text in lower case. Columns are of
// a kind that is their table's name.
var words = func() map[string]map[string][]versionRange {
	all, err := parse(text)
	if err != nil {
		panic(err) // a test reads it
	}
	return all
}()

// Has says that the servers of a version know a word. What the table does not have, no
// server has.
func Has(flavor string, version int, kind, word string) bool {
	return slices.ContainsFunc(words[kind][strings.ToLower(word)], func(s versionRange) bool { return s.holds(flavor, version) })
}

// Keywords are those of a kind that the servers of a version know.
func Keywords(flavor string, version int, kind string) []string {
	var out []string
	for word := range words[kind] {
		if Has(flavor, version, kind, word) {
			out = append(out, word)
		}
	}
	slices.Sort(out)
	return out
}

// Tables are those of information_schema, performance_schema and mysql: kinds of words,
// which are their columns.
func Tables() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(words)), func(kind string) bool { return !strings.Contains(kind, ".") })
}

// FirstSupported is the first of the statements that the servers of a version know; empty for none.
func FirstSupported(flavor string, version int, statements ...string) string {
	for _, s := range statements {
		if Has(flavor, version, Statement, s) {
			return s
		}
	}
	return ""
}

// versionRange are series of one flavour: from the first on, to the last; 0: no end.
type versionRange struct {
	flavor      string
	first, last int // 8.0 is 800
}

func (s versionRange) holds(flavor string, version int) bool {
	of := version / 100
	return s.flavor == flavor && of >= s.first && (s.last == 0 || of <= s.last)
}

// parse reads the table: a line [WHO] says whose the lines below it are, each
// KIND: WORD, WORD.
func parse(text string) (map[string]map[string][]versionRange, error) {
	out := map[string]map[string][]versionRange{}
	var whose []versionRange
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		who, is := strings.CutPrefix(line, "[")
		kind, list, pair := strings.Cut(line, ": ")
		switch {
		case line == "" || line[0] == '#':
			continue
		case is:
			var err error
			if whose, err = parseSpans(strings.TrimSuffix(who, "]")); err != nil {
				return nil, fmt.Errorf("line %d: %w", i+1, err)
			}
			continue
		case !pair || len(whose) == 0:
			return nil, fmt.Errorf("line %d is neither [WHO] nor KIND: WORDS: %q", i+1, line)
		}
		if kind = strings.ToLower(kind); out[kind] == nil {
			out[kind] = map[string][]versionRange{}
		}
		for word := range strings.SplitSeq(list, ", ") {
			word = strings.ToLower(word)
			out[kind][word] = append(out[kind][word], whose...)
		}
	}
	return out, nil
}

// parseSpans reads "mysql 8.0 to 8.3, mariadb 10.11 on", and "mysql" for all series.
func parseSpans(text string) ([]versionRange, error) {
	var out []versionRange
	for part := range strings.SplitSeq(text, ", ") {
		fields := strings.Fields(part)
		s := versionRange{flavor: fields[0]}
		var err error
		switch {
		case len(fields) == 1:
		case len(fields) == 3 && fields[2] == "on":
			s.first, err = Parse(fields[1])
		case len(fields) == 2:
			s.first, err = Parse(fields[1])
			s.last = s.first
		case len(fields) == 4 && fields[2] == "to":
			if s.first, err = Parse(fields[1]); err == nil {
				s.last, err = Parse(fields[3])
			}
		default:
			err = fmt.Errorf("%q is not a range of release series", part)
		}
		if err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	return out, nil
}

// Parse reads a series such as 8.0 as 800.
func Parse(series string) (int, error) {
	major, minor, _ := strings.Cut(series, ".")
	a, err := strconv.Atoi(major)
	if err != nil {
		return 0, fmt.Errorf("%q is not a release series", series)
	}
	b, err := strconv.Atoi(minor)
	if err != nil {
		return 0, fmt.Errorf("%q is not a release series", series)
	}
	return a*100 + b, nil
}
