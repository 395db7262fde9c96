package install

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

const nullTag = "!!null"

// setKey sets a key such as policy.mode in the text of a configuration, and leaves the rest unchanged, including the
// comments. The value is one line of YAML. On an error, it returns the original text.
func setKey(text, path, value string) (string, error) {
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil || len(doc.Content) == 0 {
		return text, errors.Join(errors.New("the configuration is not valid YAML"), err)
	}

	root := doc.Content[0]
	keyNode, valueNode := findDottedKey(root, path)
	if valueNode == nil {
		return addKey(text, root, path, value)
	}

	lines := strings.SplitAfter(text, "\n")
	keyEnd, foundKeyEnd := endOffset(lines, keyNode)
	valueEnd, foundValueEnd := endOffset(lines, valueNode)
	colon := strings.IndexByte(text[keyEnd:], ':')
	if valueNode.Tag == nullTag && valueNode.Value == "" { // nothing follows the colon
		valueEnd, foundValueEnd = keyEnd+colon+1, true
	}
	if !foundKeyEnd || !foundValueEnd || colon < 0 {
		return text, fmt.Errorf("set %s: %s manually: resilver cannot edit the format of its current value", path, value)
	}
	return text[:keyEnd+colon+1] + " " + value + text[valueEnd:], nil
}

// addKey adds a missing key as the first entry of its innermost section, with the rest of its path as a dotted key. It
// appends the outermost section if that is missing too. root is the parsed text.
func addKey(text string, root *yaml.Node, path, value string) (string, error) {
	for dot := strings.LastIndexByte(path, '.'); dot > 0; dot = strings.LastIndexByte(path[:dot], '.') {
		_, section := findDottedKey(root, path[:dot])
		switch {
		case section == nil, section.Tag == nullTag, section.Kind == yaml.MappingNode && len(section.Content) == 0:
			continue
		case section.Kind != yaml.MappingNode:
			return text, fmt.Errorf("set %s: %s manually: resilver cannot edit the format of its section", path, value)
		}

		firstKey := section.Content[0]
		isFlowStyle := section.Style&yaml.FlowStyle != 0
		return insertKey(strings.SplitAfter(text, "\n"), firstKey.Line, firstKey.Column, path[dot+1:]+": "+value, isFlowStyle), nil
	}

	sectionName, key, _ := strings.Cut(path, ".")
	if _, empty := findKey(root, sectionName); empty != nil { // a second section would be a duplicate key
		return strings.TrimRight(text, "\n") + fmt.Sprintf("\n%s: %s\n", path, value), nil
	}
	return strings.TrimRight(text, "\n") + fmt.Sprintf("\n%s:\n  %s: %s\n", sectionName, key, value), nil
}

// insertKey joins the lines, with a "key: value" entry inserted before the entry that starts at line and column.
// isFlowStyle means that the mapping is written in braces.
func insertKey(lines []string, line, column int, entry string, isFlowStyle bool) string {
	offset := byteOffset(lines, line, column)
	text := strings.Join(lines, "")
	if isFlowStyle {
		return text[:offset] + entry + ", " + text[offset:]
	}
	return text[:offset] + entry + "\n" + strings.Repeat(" ", column-1) + text[offset:]
}

// getKey decodes a key such as policy.mode from the text of a configuration. It leaves target unchanged if the key is
// missing.
func getKey(text, path string, target any) error {
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	if len(doc.Content) == 0 {
		return nil
	}

	_, value := findDottedKey(doc.Content[0], path)
	if value == nil {
		return nil
	}
	if err := value.Decode(target); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

// findDottedKey returns the key and value nodes of a key such as backup.age.recipients, each of whose dots may be written
// as such or as a nested section. Both are nil if the key is missing.
func findDottedKey(mapping *yaml.Node, path string) (name, value *yaml.Node) {
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		rest, isParent := strings.CutPrefix(path, mapping.Content[i].Value+".")
		if parent := mapping.Content[i+1]; isParent && parent.Kind == yaml.MappingNode {
			if name, value = findDottedKey(parent, rest); value != nil {
				return name, value
			}
		}
	}
	return findKey(mapping, path)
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

// byteOffset converts a line and a column, both counted from 1, to a byte offset in a text. lines is that text, split
// after each newline. Like the YAML parser, it counts columns in characters and does not count a byte order mark.
func byteOffset(lines []string, line, column int) int {
	offset := 0
	for _, previous := range lines[:line-1] {
		offset += len(previous)
	}

	rest := strings.TrimPrefix(lines[line-1], "\ufeff")
	for range column - 1 {
		_, size := utf8.DecodeRuneInString(rest)
		rest = rest[size:]
	}
	return offset + len(lines[line-1]) - len(rest)
}

// endOffset returns the byte offset just after a YAML node. lines is the YAML text, split after each newline. The node
// must be a plain or quoted scalar, or a sequence of such scalars. Otherwise found is false.
func endOffset(lines []string, node *yaml.Node) (offset int, found bool) {
	start := byteOffset(lines, node.Line, node.Column)
	text := strings.Join(lines, "")

	if node.Kind == yaml.SequenceNode {
		if len(node.Content) == 0 {
			bracket := strings.IndexByte(text[start:], ']')
			return start + bracket + 1, bracket >= 0
		}
		lastItemEnd, ok := endOffset(lines, node.Content[len(node.Content)-1])
		if !ok || node.Style&yaml.FlowStyle == 0 {
			return lastItemEnd, ok
		}
		bracket := strings.IndexByte(text[lastItemEnd:], ']')
		return lastItemEnd + bracket + 1, bracket >= 0
	}

	for _, spelling := range []string{node.Value, `"` + node.Value + `"`, "'" + node.Value + "'"} {
		if node.Kind == yaml.ScalarNode && spelling != "" && strings.HasPrefix(text[start:], spelling) {
			return start + len(spelling), true
		}
	}
	return 0, false
}
