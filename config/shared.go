package config

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"
)

// liveSections are those that a running sidecar takes in anew.
var liveSections = []string{"policy", "donor", "verify", "repair", "scan"}

// IsShared says that one voice may set a key for all nodes, which its field allows by the tag
// shared: how long, how often, how much, which mode. Any node's key can be that voice, so a key
// that names a user, a program, a path, a right or an address never has the tag.
func IsShared(path string) bool {
	_, tag, ok := new(Config).find(path)
	return ok && tag.Get("shared") == "yes"
}

// SetupPolicy is what `resilver setup` says of the policy. These lines are nobody's choice
// for a node: a setting for all nodes counts before them, whatever mode the first names.
const SetupPolicy = "policy:\n  mode: " + ModeObserve + " " + SetupComment + "\n  former_primary: " + FormerPrimaryReadOnly + "\n  open_primary: " + OpenPrimaryAuto + "\n"

// SetupComment stands behind the mode there.
const SetupComment = "# says what it would do; heal acts"

// bySetup says that a line of the file is one of SetupPolicy.
func bySetup(path string, value *yaml.Node) bool {
	uncommented := value.LineComment == ""
	switch path {
	case "policy.mode":
		return value.LineComment == SetupComment
	case "policy.former_primary":
		return uncommented && value.Value == FormerPrimaryReadOnly
	case "policy.open_primary":
		return uncommented && value.Value == OpenPrimaryAuto
	case "policy.failover", "policy.switchover_on_shutdown":
		return uncommented
	case "policy.semi_sync":
		// A node cannot pin this key, because `config set` is the way to unblock commits under strict.
		return true
	}
	return false
}

func (o *origin) setup(path string) {
	if o.bySetup == nil {
		o.bySetup = map[string]bool{}
	}
	o.bySetup[path] = true
}

// Key is a key of the sections that can change while a sidecar runs, and what it is here.
type Key struct {
	Path  string
	Value string // as in YAML, on one line
	// Line is where the node's own file sets it; 0: it does not.
	Line int
	// BySetup says that it is a line that `resilver setup` wrote, which yields to a
	// setting for all nodes.
	BySetup bool
}

// IsSet reports whether the node's file or a cluster-wide setting names a key, as opposed to leaving its default.
func (c *Config) IsSet(path string) bool {
	_, inFile := c.origin.at[path]
	return inFile || c.IsSetClusterWide(path)
}

// IsSetClusterWide reports whether `resilver config set` has given a key a value.
func (c *Config) IsSetClusterWide(path string) bool {
	_, shared := c.origin.shared[path]
	return shared
}

// LiveKeys are all of them, in the order of the manual.
func (c *Config) LiveKeys() (out []Key) {
	for _, section := range liveSections {
		v, _, _ := fieldOf(reflect.ValueOf(c).Elem(), section)
		out = append(out, c.keysOf(section, v)...)
	}
	return out
}

func (c *Config) keysOf(path string, v reflect.Value) (out []Key) {
	if isSection(v) {
		for field, value := range v.Fields() {
			out = append(out, c.keysOf(join(path, field.Tag.Get("yaml")), value)...)
		}
		return out
	}
	k := Key{Path: path, Value: textOf(v), BySetup: c.origin.bySetup[path]}
	if at, ok := c.origin.at[path]; ok {
		k.Line = at.line
	}
	return []Key{k}
}

// textOf writes a value as YAML on one line.
func textOf(v reflect.Value) string {
	switch value := v.Interface().(type) {
	case time.Duration:
		text := value.String()
		for _, zero := range []string{"m0s", "h0m"} {
			if strings.HasSuffix(text, zero) {
				text = text[:len(text)-2]
			}
		}
		return text
	case fmt.Stringer:
		return value.String()
	case []string:
		return listOf(value)
	case map[string]string:
		var each []string
		for _, key := range slices.Sorted(maps.Keys(value)) {
			each = append(each, key+": "+value[key])
		}
		return "{" + strings.Join(each, ", ") + "}"
	}
	return fmt.Sprint(v.Interface())
}

// CheckShared says what is wrong with settings for all nodes, also where none has a file of
// its own.
func CheckShared(settings map[string]string) error {
	c, found := Default(), Problems{}
	known := c.judge() // what only a file can say
	c.origin = origin{at: map[string]position{}}
	for _, path := range slices.Sorted(maps.Keys(settings)) {
		found = append(found, c.set(path, settings[path])...)
	}
	c.origin = origin{} // these stand in no file
	return append(found, without(without(c.judge(), known), found)...).err()
}

// NormalizeShared returns a value as it must be stored cluster-wide. Nodes on an older
// release read it too, and cannot parse 7d, 100M or yes.
func NormalizeShared(path, value string) (string, error) {
	if r, found := firstInvisible(path + value); found {
		return "", Problems{origin{}.invisibleProblem(path, r, position{})}
	}

	c := Default()
	c.origin = origin{at: map[string]position{}}
	if err := c.set(path, value).err(); err != nil {
		return "", err
	}

	parsed, _, _ := c.find(path)
	switch parsed.Interface().(type) {
	case time.Duration, Size, Space, bool:
		return textOf(parsed), nil
	}
	return value, nil
}

// WithShared returns the configuration with settings for all nodes, by their paths. What the
// node's own file says counts before them. Those that it cannot have, or that are each node's
// own, are left out, and named: who wrote them into the group's record may have
// skipped CheckShared.
func (c *Config) WithShared(settings map[string]string) (*Config, Problems) {
	all, found := c.with(settings)
	if len(found) == 0 {
		return all, nil
	}
	// What goes together here depends on the rest of the file: each for itself.
	var refused Problems
	fit := map[string]string{}
	for _, path := range slices.Sorted(maps.Keys(settings)) {
		fit[path] = settings[path]
		if _, found := c.with(fit); len(found) > 0 {
			delete(fit, path)
			why := found[0]
			if why.Path != path {
				why.Message = why.Path + ": " + why.Message
			}
			refused = append(refused, Problem{Path: path, Message: why.Message, Hint: why.Hint})
		}
	}
	out, _ := c.with(fit)
	return out, refused
}

func (c *Config) with(settings map[string]string) (*Config, Problems) {
	out := Default()
	out.origin = origin{file: c.origin.file, text: c.origin.text, at: map[string]position{}, shared: settings}
	var problems Problems
	for _, path := range slices.Sorted(maps.Keys(settings)) {
		problems = append(problems, out.set(path, settings[path])...)
	}
	clear(out.origin.at)
	own, _ := out.parse(out.origin.text)
	out.Node.Name = c.Node.Name
	problems = append(problems, own...)
	return out, append(problems, without(out.judge(), problems)...)
}

// set reads one value that was set for all nodes, and so stands in no file.
func (c *Config) set(path, value string) Problems {
	d := newDecoder(&c.origin)
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value}
	into, _, ok := c.find(path)
	if !ok {
		return Problems{{Path: path, Message: "unknown key", Hint: "run `resilver config` to list the keys"}}
	}
	if !IsShared(path) {
		return Problems{{Path: path, Message: "this is a per-node setting and cannot be set cluster-wide", Hint: "set it in each node's configuration file"}}
	}
	switch into.Interface().(type) {
	case bool, int, []string, map[string]string:
		var doc yaml.Node
		if err := yaml.Unmarshal([]byte(value), &doc); err != nil || len(doc.Content) != 1 {
			return Problems{{Path: path, Message: fmt.Sprintf("%q is not valid YAML", value)}}
		}
		n = doc.Content[0]
	}
	d.value(n, path, into)
	for i := range d.problems {
		d.problems[i].Line, d.problems[i].Column = 0, 0
	}
	return d.problems
}

// find is the value at path and the tags of its field, where that is no section.
func (c *Config) find(path string) (v reflect.Value, tag reflect.StructTag, ok bool) {
	v = reflect.ValueOf(c).Elem()
	for key := range strings.SplitSeq(path, ".") {
		if v.Kind() != reflect.Struct {
			return v, "", false
		}
		if v, tag, ok = fieldOf(v, key); !ok {
			return v, "", false
		}
	}
	return v, tag, !isSection(v)
}

// NeedsRestart says that the two differ in more than their LiveKeys.
func (c *Config) NeedsRestart(other *Config) bool {
	bare := func(c Config) Config {
		c.Policy, c.Donor, c.Verify, c.Repair, c.Scan, c.origin = Policy{}, Donor{}, Verify{}, Repair{}, Scan{}, origin{}
		return c
	}
	return !reflect.DeepEqual(bare(*c), bare(*other))
}
