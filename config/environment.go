package config

import (
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
)

// variablePrefix begins every variable. The rest of the name is the key's path, as in RESILVER_POLICY_MODE.
const variablePrefix = "RESILVER_"

// FromEnvironment generates a configuration file from RESILVER_* variables. fallbacks are values, by path, for keys
// without a variable. Each line names its variable in a comment, so that an error in the file points to it.
//
// Unrelated variables, such as those that orchestrators add, are ignored. One that begins with a section's name but
// matches no key is an error.
func FromEnvironment(environ []string, fallbacks map[string]string) (string, error) {
	defaults := reflect.ValueOf(Default()).Elem()
	paths := variablePaths("", defaults)

	given := map[string]string{}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		if path, ok := paths[name]; ok {
			given[path] = value
		} else if err := checkMisspelt(name, paths); err != nil {
			return "", err
		}
	}

	var out strings.Builder
	writeSection(&out, "", "", defaults, given, fallbacks)
	return out.String(), nil
}

// variablePaths returns a map from environment variable name to key path, for every key in v. v is the section or key
// at path.
func variablePaths(path string, v reflect.Value) map[string]string {
	if !isSection(v) {
		return map[string]string{variableName(path): path}
	}

	paths := map[string]string{}
	for field, value := range v.Fields() {
		if key := field.Tag.Get("yaml"); key != "" {
			maps.Copy(paths, variablePaths(joinPath(path, key), value))
		}
	}
	return paths
}

func variableName(path string) string {
	return variablePrefix + strings.ToUpper(strings.ReplaceAll(path, ".", "_"))
}

// isSection reports whether a value is a section of keys, as opposed to a value that is a struct, such as Space.
func isSection(v reflect.Value) bool {
	return v.Kind() == reflect.Struct && v.Type().Field(0).Tag.Get("yaml") != ""
}

// checkMisspelt returns an error if name, a variable that matches no key, begins with RESILVER_ and the name of a
// configuration section. The error suggests the most similar of the known variables. Any other variable is taken to be
// unrelated.
func checkMisspelt(name string, known map[string]string) error {
	rest, hasPrefix := strings.CutPrefix(name, variablePrefix)
	section, _, _ := strings.Cut(strings.ToLower(rest), "_")
	v, _, exists := fieldOf(reflect.ValueOf(Default()).Elem(), section)
	if !hasPrefix || !exists || !isSection(v) {
		return nil
	}

	names := slices.Sorted(maps.Keys(known))
	closest := slices.MinFunc(names, func(a, b string) int { return editDistance(a, name) - editDistance(b, name) })
	if editDistance(closest, name) > 3 {
		return fmt.Errorf("environment variable %s matches no configuration key; see docs/configuration.md", name)
	}
	return fmt.Errorf("environment variable %s matches no configuration key; did you mean %s?", name, closest)
}

// writeSection writes the keys of a section that have a given or a fallback value. It omits empty subsections.
func writeSection(out *strings.Builder, indent, section string, v reflect.Value, given, fallbacks map[string]string) {
	for field, value := range v.Fields() {
		key := field.Tag.Get("yaml")
		if key == "" {
			continue
		}
		path := joinPath(section, key)

		if isSection(value) {
			var nested strings.Builder
			writeSection(&nested, indent+"  ", path, value, given, fallbacks)
			if nested.Len() > 0 {
				fmt.Fprintf(out, "%s%s:\n%s", indent, key, nested.String())
			}
			continue
		}

		if text, ok := given[path]; ok {
			fmt.Fprintf(out, "%s%s: %s # %s\n", indent, key, variableToYAML(value, text), variableName(path))
		} else if text, ok := fallbacks[path]; ok {
			fmt.Fprintf(out, "%s%s: %s\n", indent, key, variableToYAML(value, text))
		}
	}
}

// plainWord matches values that need no quotes.
var plainWord = regexp.MustCompile(`^[A-Za-z0-9_.+-]+$`)

// variableToYAML converts a variable's text to YAML for the type of v. A list may be separated by commas without
// brackets.
func variableToYAML(v reflect.Value, text string) string {
	oneLine := strings.ReplaceAll(strings.TrimSpace(text), "\n", " ")
	switch v.Interface().(type) {
	case []string:
		if strings.HasPrefix(oneLine, "[") {
			return oneLine
		}
		return yamlList(strings.FieldsFunc(oneLine, func(r rune) bool { return r == ',' || r == ' ' }))
	case map[string]string, map[string]time.Duration:
		return "{" + strings.Trim(oneLine, "{}") + "}"
	case bool, int:
		if plainWord.MatchString(oneLine) {
			return oneLine
		}
	}
	return quote.YAML(text)
}

// yamlList formats strings as a YAML list on one line.
func yamlList(texts []string) string {
	out := make([]string, len(texts))
	for i, text := range texts {
		out[i] = quote.YAML(text)
	}
	return "[" + strings.Join(out, ", ") + "]"
}
