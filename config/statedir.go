package config

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// stateDirLine matches a line that sets state_dir, for files that cannot be parsed.
var stateDirLine = regexp.MustCompile(`(?m)^[ \t]*["']?state_dir["']?[ \t]*:(.*)$`)

// LoadStateDir returns the state directory and the log settings from a configuration file. `resilver start-guard` runs
// before each start of mysqld, and needs only these. Errors in other keys are ignored, because they must not keep
// mysqld from starting. Invalid YAML, or an invalid value of the key state_dir, gives an error of type [Problems].
func LoadStateDir(path string) (string, Log, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return "", Log{}, fmt.Errorf("read configuration: %w", err)
	}

	cfg := Default()
	cfg.origin = origin{file: path, positions: map[string]position{}}
	problems, readable := cfg.parse(data)
	if !readable {
		return "", Log{}, problems
	}
	problems = slices.DeleteFunc(problems, func(p Problem) bool { return p.Path != "state_dir" && p.Path != "" })

	k := &checker{origin: cfg.origin}
	k.requirePath("state_dir", cfg.StateDir, true)
	problems = append(problems, dropKnownPaths(k.found, problems)...)
	return cfg.StateDir, cfg.Log, problems.err()
}

// AdminSocketIn returns the value of the key admin.socket in the configuration file at path, even if other keys have
// errors. It returns the default if the file cannot be read.
func AdminSocketIn(path string) string {
	cfg := Default()
	if data, err := os.ReadFile(path); err == nil {
		cfg.origin = origin{file: path, positions: map[string]position{}}
		_, _ = cfg.parse(data) // keys that cannot be parsed keep their defaults
	}
	return cfg.Admin.Socket
}

// StateDirsIn guesses the state directory from a configuration file that [LoadStateDir] rejects. It returns every
// absolute path that a line assigns to the key state_dir. If the text "state_dir" does not occur in the file, it
// returns the default directory. An empty result means that the directory cannot be determined.
func StateDirsIn(path string) ([]string, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	if !strings.Contains(string(data), "state_dir") {
		return []string{Default().StateDir}, nil
	}
	var found []string
	for _, m := range stateDirLine.FindAllStringSubmatch(string(data), -1) {
		var dir string
		if yaml.Unmarshal([]byte(m[1]), &dir) != nil || !filepath.IsAbs(dir) {
			return nil, nil
		}
		found = append(found, dir)
	}
	return found, nil
}
