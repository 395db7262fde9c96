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
	b.WriteString("| Check | Runs at | Passes if | Fix |\n|---|---|---|---|\n")
	for _, g := range policy.GuardDocs() {
		cure := g.Hint
		if g.Overridable {
			cure += "; or use `--override " + g.ID + "`"
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", g.ID, g.Stages, g.PassesWhen, cure)
	}
	return b.String()
}

// configKey is a line of the example; one without a value begins a section.
type configKey struct{ path, value, description string }

var exampleLine = regexp.MustCompile(`^( *)([a-z_]+): *([^#]*?) *(?:# *(.*))?$`)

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

// configKeyTables has a table for each section; the keys that are in none come last.
func configKeyTables(t *testing.T) string {
	var b strings.Builder
	const table = "| Key | Default | Description |\n|---|---|---|\n"
	for _, k := range configKeys(t) {
		section, _, inside := strings.Cut(k.path, ".")
		switch {
		case k.value == "" && !inside:
			fmt.Fprintf(&b, "\n## %s\n\n%s", section, table)
			continue
		case k.value == "":
			continue
		case !inside:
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

// commandReference has a paragraph for each command, with its flags, by the groups
// of `resilver --help`.
func commandReference(*testing.T) string {
	var b strings.Builder
	top := cli.Program{}.Command()
	for _, group := range top.Groups() {
		fmt.Fprintf(&b, "\n## %s\n", strings.TrimSuffix(group.Title, ":"))
		for _, c := range top.Commands() {
			if c.GroupID == group.ID && !c.Hidden && c.Name() != "help" {
				writeCommand(&b, c)
			}
		}
	}
	b.WriteString("\n## Global flags\n\n")
	writeFlags(&b, top.PersistentFlags())
	return b.String()
}

func writeCommand(b *strings.Builder, c *cobra.Command) {
	if c.HasSubCommands() && c.Name() != "completion" {
		for _, sub := range c.Commands() {
			writeCommand(b, sub)
		}
		return
	}
	fmt.Fprintf(b, "\n**`%s`**: %s\n", strings.TrimSuffix(c.UseLine(), " [flags]"), c.Short)
	if len(c.Aliases) > 0 {
		fmt.Fprintf(b, "\nAlias: %s\n", codeSpans(c.Aliases...))
	}
	if c.LocalNonPersistentFlags().HasAvailableFlags() {
		b.WriteString("\n")
		writeFlags(b, c.LocalNonPersistentFlags())
	}
}

func writeFlags(b *strings.Builder, flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		name, says := pflag.UnquoteUsage(f)
		text := "--" + f.Name
		if f.Shorthand != "" {
			text = "-" + f.Shorthand + ", " + text
		}
		if name != "" {
			text += " " + name
		}
		if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			says += " (default `" + strings.Trim(f.DefValue, "[]") + "`)"
		}
		fmt.Fprintf(b, "- `%s`: %s\n", text, says)
	})
}

// metricDefinition is a metric's name in the code, with its help and its labels behind it.
var metricDefinition = regexp.MustCompile(`"(resilver_[a-z_]+)",\s+(?:Help: )?"([^"]+)"((?:, "\w+")*)(?:[^"]*?\[\]string\{("[^}]*)\})?`)

// metricsTable has each metric with its help. It is read from the code, as a scrape lacks
// those that have no value.
func metricsTable(t *testing.T) string {
	source := readFiles(t, "cmd/internal/sidecar", "*metrics.go") + readFiles(t, "gossip", "metrics.go") + readFiles(t, "gossip/consensus", "metrics.go")
	var rows []string
	for _, m := range metricDefinition.FindAllStringSubmatch(source, -1) {
		labels := strings.ReplaceAll(strings.TrimPrefix(m[3]+m[4], ", "), `"`, "")
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s |\n", m[1], labels, m[2]))
	}
	if named := strings.Count(source, `"resilver_`); named != len(rows) {
		t.Errorf("the code names %d metrics, of which %d were read", named, len(rows))
	}
	slices.Sort(rows)
	return "| Metric | Labels | Description |\n|---|---|---|\n" + strings.Join(rows, "")
}
