package manual

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"resilver/cmd/internal/cli"
	"resilver/watchdog/policy"
)

func guardsTable(*testing.T) string {
	var b strings.Builder
	b.WriteString("| Check | Applies to | Runs at | Passes if | Fix |\n|---|---|---|---|---|\n")
	for _, g := range policy.GuardDocs() {
		fix := g.Hint
		if g.Overridable {
			fix += "; or use `--override " + g.ID + "`"
		}
		var kinds []string
		for _, kind := range g.For {
			kinds = append(kinds, kind.String())
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s | %s |\n", g.ID, strings.Join(kinds, ", "), g.Stages, g.PassesWhen, fix)
	}
	return b.String()
}

// configKey is one line of resilver.example.yaml. A key without a value starts a section.
type configKey struct{ path, value, description string }

var exampleLine = regexp.MustCompile(`^( *)([a-z0-9_]+): *([^#]*?) *(?:# *(.*))?$`)

func configKeys(t *testing.T) []configKey {
	t.Helper()
	f, err := os.Open(filepath.Join(repoRoot, "deploy", "resilver.example.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	var out []configKey
	var path []string
	for s := bufio.NewScanner(f); s.Scan(); {
		if m := exampleLine.FindStringSubmatch(s.Text()); m != nil {
			depth := len(m[1]) / 2
			path = append(path[:depth:depth], m[2])
			out = append(out, configKey{strings.Join(path, "."), m[3], m[4]})
		}
	}
	return out
}

// configKeyTables returns a table for each section of the configuration. The top-level keys come last.
func configKeyTables(t *testing.T) string {
	var b strings.Builder
	const table = "| Key | Default | Description |\n|---|---|---|\n"
	for _, k := range configKeys(t) {
		section, _, inSection := strings.Cut(k.path, ".")
		switch {
		case k.value == "" && !inSection:
			fmt.Fprintf(&b, "\n## %s\n\n%s", section, table)
			continue
		case k.value == "":
			continue
		case !inSection:
			fmt.Fprintf(&b, "\n## Top-level keys\n\n%s", table)
		}

		// The example's value for a required key is not a default.
		value := codeSpans(k.value)
		if k.path == "cluster.name" || k.path == "cluster.join" {
			value = "none"
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", k.path, value, strings.ReplaceAll(k.description, "|", `\|`))
	}
	return b.String()
}

// commandReference returns a paragraph for each command with its flags, grouped as in `resilver --help`.
func commandReference(*testing.T) string {
	var b strings.Builder
	root := cli.Program{}.Command()
	for _, group := range root.Groups() {
		fmt.Fprintf(&b, "\n## %s\n", strings.TrimSuffix(group.Title, ":"))
		for _, c := range root.Commands() {
			if c.GroupID == group.ID && !c.Hidden && c.Name() != "help" {
				writeCommand(&b, c)
			}
		}
	}
	b.WriteString("\n## Global flags\n\n")
	writeFlags(&b, root.PersistentFlags())
	return b.String()
}

func writeCommand(b *strings.Builder, c *cobra.Command) {
	fmt.Fprintf(b, "\n**`%s`**: %s\n", strings.TrimSuffix(c.UseLine(), " [flags]"), c.Short)
	if len(c.Aliases) > 0 {
		fmt.Fprintf(b, "\nAlias: %s\n", codeSpans(c.Aliases...))
	}
	if c.LocalNonPersistentFlags().HasAvailableFlags() {
		b.WriteString("\n")
		writeFlags(b, c.LocalNonPersistentFlags())
	}
	if c.Name() != "completion" {
		for _, sub := range c.Commands() {
			writeCommand(b, sub)
		}
	}
}

func writeFlags(b *strings.Builder, flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		name, usage := pflag.UnquoteUsage(f)
		text := "--" + f.Name
		if f.Shorthand != "" {
			text = "-" + f.Shorthand + ", " + text
		}
		if name != "" {
			text += " " + name
		}
		if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			usage += " (default `" + strings.Trim(f.DefValue, "[]") + "`)"
		}
		fmt.Fprintf(b, "- `%s`: %s\n", text, usage)
	})
}

// metricDefinition matches a metric's name in the source code, followed by its help text and its labels.
var metricDefinition = regexp.MustCompile(`"(resilver_[a-z_]+)",\s+(?:Help: +)?"([^"]+)"((?:, "\w+")*)(?:[^"]*?\[\]string\{("[^}]*)\})?`)

// metricsTable lists each metric with its help text. It reads the source code, because a scrape omits metrics that have
// no value.
func metricsTable(t *testing.T) string {
	source := readFiles(t, "cmd/internal/sidecar", "*metrics.go") + readFiles(t, "gossip", "metrics.go") + readFiles(t, "gossip/consensus", "metrics.go")
	var rows []string
	for _, m := range metricDefinition.FindAllStringSubmatch(source, -1) {
		labels := strings.ReplaceAll(strings.TrimPrefix(m[3]+m[4], ", "), `"`, "")
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s |\n", m[1], labels, m[2]))
	}
	if nameCount := strings.Count(source, `"resilver_`); nameCount != len(rows) {
		t.Errorf("the code names %d metrics, of which %d were read", nameCount, len(rows))
	}

	slices.Sort(rows)
	return "| Metric | Labels | Description |\n|---|---|---|\n" + strings.Join(rows, "")
}
