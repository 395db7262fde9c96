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
var wordsFile string

// words maps a kind and a lower-case word to the versions that know the word. A column's kind is its table's name.
var words = func() map[string]map[string][]versionRange {
	all, err := parseWords(wordsFile)
	if err != nil {
		panic(err) // a test reads it
	}
	return all
}()

// Has reports whether a server version, such as 80037 for 8.0.37, supports a word of the given kind, such as a
// statement, variable or privilege. The answer comes from the table in words.txt, and is false for a word that is not
// listed there.
func Has(flavor string, version int, kind, word string) bool {
	return slices.ContainsFunc(words[kind][strings.ToLower(word)], func(s versionRange) bool { return s.contains(flavor, version) })
}

// WordsOfKind returns the words of one kind, such as all statements or all variables, that a server version supports
// according to words.txt. They are in lower case and sorted.
func WordsOfKind(flavor string, version int, kind string) []string {
	var out []string
	for word := range words[kind] {
		if Has(flavor, version, kind, word) {
			out = append(out, word)
		}
	}
	slices.Sort(out)
	return out
}

// Tables returns the sorted names of the system tables in words.txt, as SCHEMA.TABLE. That file groups the SQL words
// that resilver uses by kind. Each system table is a kind of its own, whose words are its columns, so these names can
// be passed to [Has] or [WordsOfKind].
func Tables() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(words)), func(kind string) bool { return !strings.Contains(kind, ".") })
}

// FirstSupported returns the first of the statements that a server version knows, or "".
func FirstSupported(flavor string, version int, statements ...string) string {
	for _, s := range statements {
		if Has(flavor, version, Statement, s) {
			return s
		}
	}
	return ""
}

// versionRange is an inclusive range of one flavour's series. A last of 0 means no upper bound.
type versionRange struct {
	flavor      string
	first, last int // 8.0 is 800
}

// contains reports whether a server version, such as 80037 for 8.0.37, belongs to one of the release series in this
// range. A range whose field last is 0 has no upper limit.
func (s versionRange) contains(flavor string, version int) bool {
	of := version / 100
	return s.flavor == flavor && of >= s.first && (s.last == 0 || of <= s.last)
}

// parseWords parses words.txt, and returns the server versions that support each word, by kind and by lower-case word.
// A line "[VERSIONS]" applies to the lines "KIND: WORD, WORD" that follow it.
func parseWords(text string) (map[string]map[string][]versionRange, error) {
	byKind := map[string]map[string][]versionRange{}
	var versions []versionRange

	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}

		if heading, ok := strings.CutPrefix(line, "["); ok {
			var err error
			if versions, err = parseVersionRanges(strings.TrimSuffix(heading, "]")); err != nil {
				return nil, fmt.Errorf("line %d: %w", i+1, err)
			}
			continue
		}

		kind, list, ok := strings.Cut(line, ": ")
		if !ok || len(versions) == 0 {
			return nil, fmt.Errorf("line %d is neither [WHO] nor KIND: WORDS: %q", i+1, line)
		}
		kind = strings.ToLower(kind)
		if byKind[kind] == nil {
			byKind[kind] = map[string][]versionRange{}
		}
		for word := range strings.SplitSeq(strings.ToLower(list), ", ") {
			byKind[kind][word] = append(byKind[kind][word], versions...)
		}
	}
	return byKind, nil
}

// parseVersionRanges parses a list such as "mysql 8.0 to 8.3, mariadb 10.11 on". A flavour alone means all its series.
func parseVersionRanges(text string) ([]versionRange, error) {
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

// Parse converts a series such as "8.0" to 800.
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
