package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Problem is one error in a configuration, with advice on how to fix it.
type Problem struct {
	File    string `json:"file"`
	Line    int    `json:"line"` // from 1; 0: not from a file
	Column  int    `json:"column"`
	Path    string `json:"path"` // such as policy.broken_for
	Message string `json:"message"`
	Hint    string `json:"cure"`
}

// String formats the problem as "FILE:LINE:COLUMN: path: message; advice".
func (p Problem) String() string {
	var b strings.Builder
	if p.Line > 0 {
		fmt.Fprintf(&b, "%s:%d:%d: ", p.File, p.Line, p.Column)
	} else if p.File != "" {
		fmt.Fprintf(&b, "%s: ", p.File)
	}
	if p.Path != "" {
		b.WriteString(p.Path + ": ")
	}
	b.WriteString(p.Message)
	if p.Hint != "" {
		b.WriteString("; " + p.Hint)
	}
	return b.String()
}

// Problems is a list of problems, in the order of the file.
type Problems []Problem

// Error returns one line per problem.
func (ps Problems) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

// err returns the problems as an error, or nil if there are none.
func (ps Problems) err() error {
	if len(ps) == 0 {
		return nil
	}
	return ps
}

func (ps Problems) sort() {
	slices.SortStableFunc(ps, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
}

// position is a line and column in the file, counted from 1.
type position struct{ line, column int }

// origin records where a configuration's values came from.
type origin struct {
	file      string
	text      []byte
	positions map[string]position // of the file's values, by path
	bySetup   map[string]bool     // the paths that `resilver setup` has written
	shared    map[string]string   // the cluster-wide settings, by path
	invisible Problems            // the invisible characters in the file's keys and values
}

// positionOf returns the position of path, or else of its closest parent in the file, or else the start of the file.
func (o origin) positionOf(path string) position {
	if o.positions == nil {
		return position{}
	}
	for {
		if p, ok := o.positions[path]; ok {
			return p
		}
		i := strings.LastIndexAny(path, ".[")
		if i < 0 {
			return position{1, 1}
		}
		path = path[:i]
	}
}

// File returns the file that the configuration was read from, or "".
func (c *Config) File() string { return c.origin.file }

// problem returns a problem at the position that the key at path has in the file. If the value comes from a
// cluster-wide setting instead of the file, the problem has no file or position.
func (o origin) problem(path, message, fix string) Problem {
	_, own := o.positions[path]
	if _, shared := o.shared[path]; shared && !own {
		return Problem{Path: path, Message: message, Hint: fix}
	}
	at := o.positionOf(path)
	return Problem{File: o.file, Line: at.line, Column: at.column, Path: path, Message: message, Hint: fix}
}
