package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// Check finds problems that only the code that uses a value can detect. It creates them with [Config.Problem].
type Check func(*Config) Problems

// Problem returns a problem with the value at path, such as rebuild.preserve[1], including its position in the file.
func (c *Config) Problem(path, message, fix string) Problem {
	return c.origin.problem(path, message, fix)
}

// LoadFile reads and validates the configuration file at path. See [Load] for the checks and errors.
func LoadFile(path string, extraChecks ...Check) (*Config, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	defer func() { _ = f.Close() }()
	return Load(f, path, extraChecks...)
}

// Load reads a configuration from r on top of the defaults, and validates it. extraChecks run in addition to the
// built-in checks. name is the file name for messages. If the configuration is invalid, the error is a [Problems] that
// lists every mistake. A failure to read r gives an ordinary error. For warnings, see [Config.Warnings].
func Load(r io.Reader, name string, extraChecks ...Check) (*Config, error) {
	data, err := readText(r, name)
	if err != nil {
		return nil, err
	}

	cfg := Default()
	cfg.origin = origin{file: name, text: data, positions: map[string]position{}}
	problems, readable := cfg.parse(data)
	if cfg.Node.Name == "" {
		cfg.Node.Name = hostName()
	}

	if readable {
		problems = append(problems, dropKnownPaths(cfg.validate(), problems)...)
		for _, check := range extraChecks {
			problems = append(problems, dropKnownPaths(check(cfg), problems)...)
		}
		problems = cfg.origin.blameInvisible(problems)
	} else {
		problems = append(cfg.origin.invisibleInText(), problems...)
	}

	problems.sort()
	if err := problems.err(); err != nil {
		return nil, err
	}
	return cfg, nil
}

// readText reads a configuration file of limited size.
func readText(r io.Reader, name string) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxFileBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read configuration %s: %w", name, err)
	}
	if len(data) > maxFileBytes {
		return nil, fmt.Errorf("read configuration %s: more than %d bytes; is it the right file?", name, maxFileBytes)
	}
	return data, nil
}

// parse decodes YAML into c. readable is false if data is not a valid YAML mapping at all.
func (c *Config) parse(data []byte) (problems Problems, readable bool) {
	return c.origin.decode(data, c)
}

// decode decodes the YAML in data into the struct that target points to, and records the position of each value.
// readable is false if data is not a YAML mapping, has a syntax error, or exceeds the size limits.
func (o *origin) decode(data []byte, target any) (problems Problems, readable bool) {
	d := newDecoder(o)
	documents := yaml.NewDecoder(bytes.NewReader(data))
	for i := 0; ; i++ {
		var doc yaml.Node
		switch err := documents.Decode(&doc); {
		case errors.Is(err, io.EOF):
			return d.problems, true
		case err != nil:
			return append(d.problems, o.syntaxProblem(err)), false
		case i == 0 && doc.Content[0].Kind != yaml.MappingNode && doc.Content[0].Tag != "!!null":
			d.reportType(doc.Content[0], "", "a file of sections and keys")
			return d.problems, false
		case i == 0:
			if exceeded := o.checkLimits(doc.Content[0]); exceeded != nil {
				return exceeded, false
			}
			o.invisible = o.invisibleInTree(doc.Content[0], "", o.lines())
			d.decodeValue(doc.Content[0], "", reflect.ValueOf(target).Elem())
		case i == 1:
			d.report(&doc, "", "a second YAML document starts on this line", "keep one document")
		}
	}
}

// syntaxProblem converts an error of the YAML parser into a problem with a position and a hint.
func (o *origin) syntaxProblem(err error) Problem {
	p := Problem{File: o.file, Line: 1, Column: 1, Message: "invalid YAML: " + err.Error(),
		Hint: "check indentation, quotes and brackets on this line and above"}
	if e, ok := errors.AsType[*yaml.LoadError](err); ok {
		p.Message = "invalid YAML: " + e.Message
		if e.ContextMark.Line > 0 && e.ContextMark.Line < e.Mark.Line {
			p.Message += fmt.Sprintf(", %s that began on line %d", e.ContextMsg, e.ContextMark.Line)
		}
		p.Line, p.Column = max(1, e.Mark.Line), max(1, e.Mark.Column)
	}

	lines := o.lines()
	if p.Line <= len(lines) && strings.HasPrefix(strings.TrimLeft(lines[p.Line-1], " "), "\t") {
		p.Hint = "indent with spaces instead of tabs (U+0009)"
	}
	return p
}

// dropKnownPaths filters the list found: it drops each problem whose configuration key also has a problem in the list
// known. A value that could not be decoded is thus not also reported as invalid.
func dropKnownPaths(found, known Problems) Problems {
	return slices.DeleteFunc(found, func(p Problem) bool {
		return slices.ContainsFunc(known, func(k Problem) bool {
			return k.Path == p.Path
		})
	})
}

// hostName returns this host's name, which is the default for the configuration key node.name.
func hostName() string {
	name, err := os.Hostname()
	if err != nil {
		return "" // the sidecar reports the missing name
	}
	return name
}
