package mysqlsim

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// option is a setting from an option file, the command line or mysqld-auto.cnf.
type option struct {
	name, value string
	origin      origin
}

// parseArguments returns the options of the option file, followed by those of the command line.
func parseArguments(engine Engine, args []string) (options []option, optionFile string, err error) {
	for _, arg := range args {
		text, isOption := strings.CutPrefix(arg, "--")
		if !isOption {
			return nil, "", fmt.Errorf("unexpected argument %q", arg)
		}
		o := parseOption(engine, text, originCommandLine)
		switch o.name {
		case "defaults_file":
			optionFile = o.value
			if options, err = readOptionFile(engine, optionFile); err != nil {
				return nil, "", err
			}
		case "no_defaults":
			options = append(options, option{"persisted_globals_load", off, originCommandLine})
		default:
			options = append(options, o)
		}
	}
	return options, optionFile, nil
}

func readOptionFile(engine Engine, path string) (options []option, err error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	sections := pick(engine, []string{"[mysqld]", "[server]"}, []string{"[mysqld]", "[server]", "[mariadb]", "[mariadbd]"})
	applies := false
	for line := range strings.Lines(string(content)) {
		switch line = strings.TrimSpace(line); {
		case line == "" || line[0] == '#' || line[0] == ';':
		case line[0] == '!':
			included, err := readIncluded(engine, line)
			if err != nil {
				return nil, err
			}
			options = append(options, included...)
		case line[0] == '[':
			applies = slices.Contains(sections, line)
		case applies:
			options = append(options, parseOption(engine, line, originOptionFile))
		}
	}
	return options, nil
}

// readIncluded follows an !include or !includedir line.
func readIncluded(engine Engine, line string) (options []option, err error) {
	directive, path, _ := strings.Cut(line, " ")
	paths := []string{path}
	if directive == "!includedir" {
		if paths, err = filepath.Glob(filepath.Join(path, "*.cnf")); err != nil {
			return nil, err
		}
	}
	for _, path := range paths {
		included, err := readOptionFile(engine, path)
		if err != nil {
			return nil, err
		}
		options = append(options, included...)
	}
	return options, nil
}

func parseOption(engine Engine, text string, from origin) option {
	name, value, hasValue := strings.Cut(text, "=")
	name = strings.TrimPrefix(strings.ReplaceAll(strings.TrimSpace(name), "-", "_"), "loose_")
	value = strings.Trim(strings.TrimSpace(value), `"'`)
	if engine == MySQL && !strings.HasPrefix(name, "rpl_") {
		name = strings.Replace(name, "slave", "replica", 1)
	}

	if hasValue {
		return option{name, value, from}
	}
	negated, isNegated := strings.CutPrefix(name, "skip_")
	if isNegated && !slices.Contains([]string{"networking", "name_resolve", "slave_start", "replica_start", "grant_tables"}, negated) {
		return option{negated, off, from}
	}
	return option{name, on, from}
}

// option returns the last value of an option, or "".
func (s *Server) option(name string) (value string) {
	for _, o := range s.options {
		if o.name == name {
			value = o.value
		}
	}
	return value
}

const persistedName = "mysqld-auto.cnf"

// persistedFile is the format of mysqld-auto.cnf.
type persistedFile struct {
	Version   int
	Variables map[string]struct{ Value string } `json:"mysql_dynamic_variables"`
}

// loadPersisted reads mysqld-auto.cnf, whose settings override all other options.
func (s *Server) loadPersisted() error {
	content := s.readFile(persistedName)
	if s.engine != MySQL || content == nil {
		return nil
	}
	var file persistedFile
	if err := json.Unmarshal(content, &file); err != nil {
		return fmt.Errorf("read %s: %w", persistedName, err)
	}

	loads, _ := definition{initial: on}.convert("", s.option("persisted_globals_load"))
	for _, name := range slices.Sorted(maps.Keys(file.Variables)) {
		s.persisted[name] = file.Variables[name].Value
		if loads != off {
			s.options = append(s.options, option{name, s.persisted[name], originPersisted})
		}
	}
	return nil
}

func (s *Server) savePersisted() {
	file := persistedFile{Version: 2, Variables: map[string]struct{ Value string }{}}
	for name, value := range s.persisted {
		file.Variables[name] = struct{ Value string }{value}
	}
	s.replaceFile(persistedName, encodeLines(file))
}
