package install

import (
	"errors"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v4"
)

// setKey sets a key such as policy.mode in the text of a configuration, and leaves
// all the rest as its owner wrote it, comments too. The value is YAML in one line.
func setKey(text, path, value string) (string, error) {
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil || len(doc.Content) == 0 {
		return text, errors.Join(errors.New("the configuration is not valid YAML"), err)
	}
	lines := strings.SplitAfter(text, "\n")
	name, old := findDottedKey(doc.Content[0], path)
	if old == nil {
		section, key, _ := strings.Cut(path, ".")
		_, parent := findKey(doc.Content[0], section)
		if parent == nil {
			return strings.TrimRight(text, "\n") + fmt.Sprintf("\n%s:\n  %s: %s\n", section, key, value), nil
		}
		if parent.Kind != yaml.MappingNode || len(parent.Content) == 0 {
			return text, fmt.Errorf("set %s: %s manually: resilver cannot edit the format of its section", path, value)
		}
		first := parent.Content[0]
		return insertKey(lines, first.Line, first.Column, key+": "+value, parent.Style&yaml.FlowStyle != 0), nil
	}
	from, whole := endOffset(lines, name)
	end, ok := endOffset(lines, old)
	colon := strings.IndexByte(text[from:], ':')
	if !whole || !ok || colon < 0 {
		return text, fmt.Errorf("set %s: %s manually: resilver cannot edit the format of its current value", path, value)
	}
	return text[:from+colon+1] + " " + value + text[end:], nil
}

// insertKey puts a key before the first one of its section.
func insertKey(lines []string, line, column int, text string, flow bool) string {
	at := byteOffset(lines, line, column)
	all := strings.Join(lines, "")
	if flow {
		return all[:at] + text + ", " + all[at:]
	}
	return all[:at] + text + "\n" + strings.Repeat(" ", column-1) + all[at:]
}

// getKey reads a key such as policy.mode from the text of a configuration; into stays as it is
// where that has none.
func getKey(text, path string, into any) error {
	var doc yaml.Node
	err := yaml.Unmarshal([]byte(text), &doc)
	if err == nil && len(doc.Content) > 0 {
		if _, value := findDottedKey(doc.Content[0], path); value != nil {
			err = value.Decode(into)
		}
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

// findDottedKey is findKey for a key such as policy.mode, which may be written so, or in its section.
func findDottedKey(root *yaml.Node, path string) (name, value *yaml.Node) {
	section, key, _ := strings.Cut(path, ".")
	if _, parent := findKey(root, section); parent != nil && parent.Kind == yaml.MappingNode {
		if name, value = findKey(parent, key); value != nil {
			return name, value
		}
	}
	return findKey(root, path)
}

// findKey returns the key and value nodes of one entry of a mapping, or nil if the mapping lacks the key.
func findKey(mapping *yaml.Node, key string) (name, value *yaml.Node) {
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == key {
			return mapping.Content[i], mapping.Content[i+1]
		}
	}
	return nil, nil
}

// byteOffset is where a line and a column begin, both counted from 1.
func byteOffset(lines []string, line, column int) int {
	n := column - 1
	for _, l := range lines[:line-1] {
		n += len(l)
	}
	return n
}

// endOffset is where a plain or quoted value, or a list of them, ends.
func endOffset(lines []string, n *yaml.Node) (int, bool) {
	from := byteOffset(lines, n.Line, n.Column)
	text := strings.Join(lines, "")
	if n.Kind == yaml.SequenceNode && len(n.Content) > 0 {
		end, ok := endOffset(lines, n.Content[len(n.Content)-1])
		if !ok || n.Style&yaml.FlowStyle == 0 {
			return end, ok
		}
		closing := strings.IndexByte(text[end:], ']')
		return end + closing + 1, closing >= 0
	}
	for _, form := range []string{n.Value, `"` + n.Value + `"`, "'" + n.Value + "'"} {
		if n.Kind == yaml.ScalarNode && form != "" && strings.HasPrefix(text[from:], form) {
			return from + len(form), true
		}
	}
	return 0, false
}
