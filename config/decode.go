package config

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"
)

// decoder walks a syntax tree beside the structs, and notes where each value
// stands and what is wrong with it: the library's own decoder knows neither duplicates
// nor columns.
type decoder struct {
	origin   *origin
	problems Problems
	lines    map[string]int  // of the keys that were met, by their paths
	begun    map[string]bool // mappings, of which dotted keys may bring more
}

func newDecoder(o *origin) *decoder {
	return &decoder{origin: o, lines: map[string]int{}, begun: map[string]bool{}}
}

func (d *decoder) bad(n *yaml.Node, path, message, cure string) {
	d.problems = append(d.problems, Problem{File: d.origin.file, Line: n.Line, Column: n.Column,
		Path: path, Message: message, Hint: cure})
}

func (d *decoder) wrong(n *yaml.Node, path, want string) {
	d.bad(n, path, fmt.Sprintf("expected %s, found %s", want, kindOf(n)), "")
}

// value reads n into v. An empty node keeps what v holds: its default.
func (d *decoder) value(n *yaml.Node, path string, v reflect.Value) {
	switch {
	case n.Kind == yaml.AliasNode || n.Anchor != "":
		d.bad(n, path, "anchors and aliases are not supported", "use a literal value")
		return
	case n.Style&yaml.TaggedStyle != 0:
		d.bad(n, path, "tags are not supported", "use a literal value")
		return
	case n.Kind == yaml.ScalarNode && n.Tag == "!!null":
		return
	}
	switch p := v.Addr().Interface().(type) {
	case *time.Duration:
		scalar(d, n, path, p, "a duration such as 90s or 7d", ParseDuration)
	case *Size:
		scalar(d, n, path, p, "a size such as 100M or 10GiB", ParseSize)
	case *Space:
		scalar(d, n, path, p, "a percentage such as 5% or a size such as 10GiB", ParseSpace)
	case *string:
		d.text(n, path, p)
	case *bool:
		d.boolean(n, path, p)
	case *int:
		d.integer(n, path, p)
	case *[]string:
		d.list(n, path, p)
	case *map[string]time.Duration:
		mapping(d, n, path, *p, -1)
	case *map[string]string:
		if !d.begun[path] {
			*p, d.begun[path] = map[string]string{}, true
		}
		mapping(d, n, path, *p, "")
	default:
		d.section(n, path, v)
	}
}

// entries calls each for every key of a mapping, and notes duplicates.
func (d *decoder) entries(n *yaml.Node, path string, each func(path string, key, value *yaml.Node)) {
	if n.Kind != yaml.MappingNode {
		d.wrong(n, path, "a section of keys")
		return
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		switch line, seen := d.lines[join(path, key.Value)]; {
		case key.Kind != yaml.ScalarNode || key.Style&yaml.TaggedStyle != 0 || key.Anchor != "":
			d.bad(key, path, "expected a key, found "+kindOf(key), "")
		case key.Tag == "!!merge":
			d.bad(key, path, "merge keys are not supported", "list each key explicitly")
		case seen:
			d.bad(key, join(path, key.Value), fmt.Sprintf("duplicate key, first set on line %d", line), "keep one")
		default:
			d.lines[join(path, key.Value)] = key.Line
			each(join(path, key.Value), key, value)
		}
	}
}

// section reads a mapping into a struct. A dotted key is the nested one: messages and the manual
// name keys so, and what they say can be pasted.
func (d *decoder) section(n *yaml.Node, path string, v reflect.Value) {
	d.entries(n, path, func(p string, key, value *yaml.Node) {
		name, rest, dotted := strings.Cut(key.Value, ".")
		field, _, ok := fieldOf(v, name)
		if !ok || dotted && (rest == "" || !isSection(field) && field.Kind() != reflect.Map) {
			cure := "remove it"
			if near := nearest(name, v); near != "" && !ok {
				cure = fmt.Sprintf("did you mean %s?", join(path, near)+key.Value[len(name):])
			}
			d.bad(key, p, "unknown key", cure)
			return
		}
		if dotted {
			inner := *key
			inner.Value = rest
			delete(d.lines, p) // it is met once more, in its section
			p, value = join(path, name), &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{&inner, value}}
		}
		if bySetup(p, value) {
			if _, shared := d.origin.shared[p]; shared {
				return
			}
			d.origin.setup(p)
		}
		d.note(p, key, value)
		d.value(value, p, field)
	})
}

// note remembers where a value stands; that of a section is its key.
func (d *decoder) note(path string, key, value *yaml.Node) {
	n := value
	if value.Kind == yaml.MappingNode || value.Tag == "!!null" {
		n = key
	}
	d.origin.at[path] = position{n.Line, n.Column}
}

// mapping reads values by names that no struct has; wrong is what one that cannot be
// read becomes.
func mapping[T any](d *decoder, n *yaml.Node, path string, into map[string]T, wrong T) {
	d.entries(n, path, func(p string, key, value *yaml.Node) {
		d.note(p, key, value)
		one := wrong
		d.value(value, p, reflect.ValueOf(&one).Elem())
		into[key.Value] = one
	})
}

func (d *decoder) list(n *yaml.Node, path string, into *[]string) {
	if n.Kind != yaml.SequenceNode {
		d.wrong(n, path, "a list such as [a, b]")
		return
	}
	out := make([]string, len(n.Content))
	for i, item := range n.Content {
		p := fmt.Sprintf("%s[%d]", path, i)
		d.note(p, item, item)
		d.text(item, p, &out[i])
	}
	*into = out
}

func (d *decoder) text(n *yaml.Node, path string, into *string) {
	switch {
	case n.Kind == yaml.ScalarNode && n.Tag == "!!str" && n.Anchor == "":
		*into = n.Value
	case n.Kind == yaml.ScalarNode && n.Tag != "!!null":
		d.bad(n, path, "expected a string, found "+kindOf(n), "put it in quotes")
	default:
		d.wrong(n, path, "a string")
	}
}

// boolean also accepts the words of my.cnf and YAML 1.1.
func (d *decoder) boolean(n *yaml.Node, path string, into *bool) {
	switch strings.ToLower(n.Value) {
	case "true", "yes", "on":
		*into = true
	case "false", "no", "off":
		*into = false
	default:
		d.wrong(n, path, "true/false, yes/no or on/off")
	}
}

func (d *decoder) integer(n *yaml.Node, path string, into *int) {
	v, err := strconv.ParseInt(n.Value, 10, 32)
	if n.Kind != yaml.ScalarNode || n.Tag != "!!int" || err != nil {
		d.wrong(n, path, "an integer")
		return
	}
	*into = int(v)
}

// scalar reads a value that has a parser of its own from text or a bare number.
func scalar[T any](d *decoder, n *yaml.Node, path string, into *T, want string, parse func(string) (T, error)) {
	if n.Kind != yaml.ScalarNode || n.Tag != "!!str" && n.Tag != "!!int" && n.Tag != "!!float" {
		d.wrong(n, path, want)
		return
	}
	v, err := parse(n.Value)
	if err != nil {
		d.bad(n, path, fmt.Sprintf("%q: %v", n.Value, err), "use "+want)
		return
	}
	*into = v
}

func join(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}

// kindOf names what a node is, for a message.
func kindOf(n *yaml.Node) string {
	switch {
	case n.Kind == yaml.SequenceNode:
		return "a list"
	case n.Kind == yaml.MappingNode:
		return "a section of keys"
	case n.Kind == yaml.AliasNode:
		return "an alias"
	case n.Tag == "!!null":
		return "nothing"
	case n.Tag == "!!int" || n.Tag == "!!float":
		return "the number " + n.Value
	case strings.Contains(n.Value, "://"):
		return "a URL" // a webhook's is a secret
	case n.Tag == "!!str":
		return fmt.Sprintf("the string %q", n.Value)
	default:
		return n.Value
	}
}

// fieldOf returns the field of the struct v that key names, and its tags.
func fieldOf(v reflect.Value, key string) (reflect.Value, reflect.StructTag, bool) {
	for field, value := range v.Fields() {
		if name, ok := field.Tag.Lookup("yaml"); ok && name == key {
			return value, field.Tag, true
		}
	}
	return reflect.Value{}, "", false
}
