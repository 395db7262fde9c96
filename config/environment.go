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

// Variables begin with this; the rest of the name is the key's path, as in
// RESILVER_POLICY_MODE.
const variablePrefix = "RESILVER_"

// FromEnvironment writes a configuration file of variables that name keys. Otherwise are
// values by their paths where no variable has them. A line of the file names its variable, so
// that what is wrong with it leads there. Variables of other programs, as orchestrators
// make them, are passed over; one that begins like a key and is none is an error.
func FromEnvironment(environ []string, otherwise map[string]string) (string, error) {
	given, known := map[string]string{}, variables("", reflect.ValueOf(Default()).Elem())
	for _, one := range environ {
		name, value, _ := strings.Cut(one, "=")
		if path, is := known[name]; is {
			given[path] = value
		} else if err := misspelt(name, known); err != nil {
			return "", err
		}
	}
	var out strings.Builder
	writeSection(&out, "", "", reflect.ValueOf(Default()).Elem(), given, otherwise)
	return out.String(), nil
}

// variables are the names of all variables, with the paths of their keys.
func variables(path string, v reflect.Value) map[string]string {
	if !isSection(v) {
		return map[string]string{variablePrefix + strings.ToUpper(strings.ReplaceAll(path, ".", "_")): path}
	}
	out := map[string]string{}
	for field, value := range v.Fields() {
		if key := field.Tag.Get("yaml"); key != "" {
			maps.Copy(out, variables(join(path, key), value))
		}
	}
	return out
}

// isSection says that a value has keys of its own: some values are structs, too.
func isSection(v reflect.Value) bool {
	return v.Kind() == reflect.Struct && v.Type().Field(0).Tag.Get("yaml") != ""
}

// misspelt refuses a variable that begins with the name of a section and is no key of it.
func misspelt(name string, known map[string]string) error {
	rest, ours := strings.CutPrefix(name, variablePrefix)
	section, _, _ := strings.Cut(strings.ToLower(rest), "_")
	if v, _, is := fieldOf(reflect.ValueOf(Default()).Elem(), section); !ours || !is || !isSection(v) {
		return nil
	}
	names := slices.Sorted(maps.Keys(known))
	near := slices.MinFunc(names, func(a, b string) int { return distance(a, name) - distance(b, name) })
	if distance(near, name) > 3 {
		return fmt.Errorf("environment variable %s matches no configuration key; see docs/configuration.md", name)
	}
	return fmt.Errorf("environment variable %s matches no configuration key; did you mean %s?", name, near)
}

// writeSection writes what of a section is set, and nothing where that is nothing.
func writeSection(out *strings.Builder, indent, path string, v reflect.Value, given, otherwise map[string]string) {
	for field, value := range v.Fields() {
		key := field.Tag.Get("yaml")
		if key == "" {
			continue
		}
		at := join(path, key)
		if isSection(value) {
			var section strings.Builder
			writeSection(&section, indent+"  ", at, value, given, otherwise)
			if section.Len() > 0 {
				fmt.Fprintf(out, "%s%s:\n%s", indent, key, section.String())
			}
			continue
		}
		if text, is := given[at]; is {
			name := variablePrefix + strings.ToUpper(strings.ReplaceAll(at, ".", "_"))
			fmt.Fprintf(out, "%s%s: %s # %s\n", indent, key, valueOf(value, text), name)
		} else if text, is := otherwise[at]; is {
			fmt.Fprintf(out, "%s%s: %s\n", indent, key, valueOf(value, text))
		}
	}
}

// plainWord needs no quotes to be one value.
var plainWord = regexp.MustCompile(`^[A-Za-z0-9_.+-]+$`)

// valueOf writes the text of a variable as YAML. Lists may be separated by commas alone.
func valueOf(v reflect.Value, text string) string {
	oneLine := strings.ReplaceAll(strings.TrimSpace(text), "\n", " ")
	switch v.Interface().(type) {
	case []string:
		if strings.HasPrefix(oneLine, "[") {
			return oneLine
		}
		return listOf(strings.FieldsFunc(oneLine, func(r rune) bool { return r == ',' || r == ' ' }))
	case map[string]string, map[string]time.Duration:
		return "{" + strings.Trim(oneLine, "{}") + "}"
	case bool, int:
		if plainWord.MatchString(oneLine) {
			return oneLine
		}
	}
	return quote.YAML(text)
}

// listOf is a list of texts as YAML, on one line.
func listOf(texts []string) string {
	out := make([]string, len(texts))
	for i, text := range texts {
		out[i] = quote.YAML(text)
	}
	return "[" + strings.Join(out, ", ") + "]"
}
