package datadir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"slices"
)

// closing are the variables that keep writers out.
var closing = []string{"read_only", "super_read_only"}

// PersistedOpen names a variable by which mysqld-auto.cnf of a datadir would
// have its server come up open to writers; empty for none, and where there is
// no such file. Its format is MySQL's: the name of a variable, and in its
// object the value as a text.
func PersistedOpen(dir Ref) (string, error) {
	all, err := Persisted(dir)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if all[name] != "ON" {
			return name, err
		}
	}
	return "", err
}

// Persisted are the values in mysqld-auto.cnf of the variables that close a server.
func Persisted(dir Ref) (map[string]string, error) { return PersistedOf(dir, closing...) }

// PersistedOf are the values in mysqld-auto.cnf of those of these variables that it has.
func PersistedOf(dir Ref, names ...string) (_ map[string]string, err error) {
	defer explain(&err, "read mysqld-auto.cnf in %s", dir.Path)
	d, err := dir.open()
	if err != nil {
		return nil, err
	}
	defer d.Close()
	data, err := readSmall(d, "mysqld-auto.cnf")
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var all any
	if err := json.Unmarshal(data, &all); err != nil {
		return nil, err
	}
	out := map[string]string{}
	valuesOf(all, names, out)
	return out, nil
}

// valuesOf looks for the variables on every level, because the levels are named
// otherwise from version to version.
func valuesOf(v any, names []string, out map[string]string) {
	object, _ := v.(map[string]any)
	for name, inner := range object {
		if slices.Contains(names, name) {
			set, _ := inner.(map[string]any)
			out[name], _ = set["Value"].(string)
		}
		valuesOf(inner, names, out)
	}
}
