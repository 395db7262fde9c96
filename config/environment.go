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

// FromEnvironment returns the text of a configuration file, generated from the RESILVER_* environment variables.
// fallbacks maps keys such as policy.mode to the values to use if their variables are not set. Each line names its
// variable in a comment, so that an error in the file points to it.
//
// Unrelated variables, such as those that orchestrators add, are ignored. A variable that begins with RESILVER_ and a
// section's name, but matches no key, is an error.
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

// variablePaths maps the name of each environment variable to the configuration key that it sets, such as
// RESILVER_POLICY_MODE to policy.mode. It covers the keys in v, which is the section or single key at path.
func variablePaths(path string, v reflect.Value) map[string]string {
	if !isSection(v) {
		return map[string]string{VariableName(path): path}
	}

	paths := map[string]string{}
	for field, value := range v.Fields() {
		if key := field.Tag.Get("yaml"); key != "" {
			maps.Copy(paths, variablePaths(joinKeyPath(path, key), value))
		}
	}
	return paths
}

// VariableName returns the environment variable that sets a key in a container.
func VariableName(path string) string {
	return variablePrefix + strings.ToUpper(strings.ReplaceAll(path, ".", "_"))
}

// isSection reports whether v is a configuration section, that is, a struct whose fields are YAML keys. A struct that
// represents a single value, such as [Space], is not a section.
func isSection(v reflect.Value) bool {
	return v.Kind() == reflect.Struct && v.Type().Field(0).Tag.Get("yaml") != ""
}

// checkMisspelt returns an error if an unknown environment variable looks like a misspelt configuration key. That is
// the case if its name begins with RESILVER_ and the name of a configuration section. The error suggests the most
// similar of the known variables. Any other variable is taken to be unrelated.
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

// writeSection writes the configuration section v to out as YAML. section is its key path. The maps given and fallbacks
// hold values by key path: given has those from environment variables, and takes precedence. Keys that are in neither
// map are omitted, as are empty subsections.
func writeSection(out *strings.Builder, indent, section string, v reflect.Value, given, fallbacks map[string]string) {
	for field, value := range v.Fields() {
		key := field.Tag.Get("yaml")
		if key == "" {
			continue
		}
		path := joinKeyPath(section, key)

		if isSection(value) {
			var nested strings.Builder
			writeSection(&nested, indent+"  ", path, value, given, fallbacks)
			if nested.Len() > 0 {
				fmt.Fprintf(out, "%s%s:\n%s", indent, key, nested.String())
			}
			continue
		}

		if text, ok := given[path]; ok {
			fmt.Fprintf(out, "%s%s: %s # %s\n", indent, key, variableToYAML(value, text), VariableName(path))
		} else if text, ok := fallbacks[path]; ok {
			fmt.Fprintf(out, "%s%s: %s\n", indent, key, variableToYAML(value, text))
		}
	}
}

// plainWord matches values that need no quotes.
var plainWord = regexp.MustCompile(`^[A-Za-z0-9_.+-]+$`)

// variableToYAML converts the text of an environment variable to a YAML value for the configuration field v. A list may
// be written as comma-separated items, without brackets.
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
