// Command mangen writes resilver's man pages and shell completions into a directory. SOURCE_DATE_EPOCH sets the
// date of the pages.
//
// It is a separate program so that the Markdown renderer is not linked into resilver. Of this module it imports
// only cmd/internal/cli.
package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"resilver/cmd/internal/cli"
)

func main() {
	if len(os.Args) != 2 {
		_, _ = fmt.Fprintln(os.Stderr, "usage: mangen DIR")
		os.Exit(2)
	}

	time.Local = time.UTC // cobra formats the date in the local time zone
	if err := generate(os.Args[1]); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "mangen:", err)
		os.Exit(1)
	}
}

// generate writes the man pages and the bash, zsh and fish completions into dir.
func generate(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // public documentation
		return err
	}

	root := cli.Program{}.Command()
	root.DisableAutoGenTag = true
	root.Long += "\n\nThe full manual is in share/doc/resilver under the installation prefix, usually /usr or /usr/local."
	escapeHelp(root)

	return errors.Join(
		doc.GenManTree(root, &doc.GenManHeader{Source: "resilver", Manual: "resilver manual"}, dir),
		root.GenBashCompletionFileV2(filepath.Join(dir, "resilver.bash"), true),
		root.GenZshCompletionFile(filepath.Join(dir, "resilver.zsh")),
		root.GenFishCompletionFile(filepath.Join(dir, "resilver.fish"), true),
	)
}

var markup = regexp.MustCompile(`[\\*_<>\[\]|]`)

func escapeMarkdown(text string) string { return markup.ReplaceAllString(text, `\$0`) }

// escapeHelp escapes the Markdown characters in the help of c and its subcommands, and appends each command's aliases.
// The help is plain text, but cobra renders it as Markdown for the man pages.
func escapeHelp(c *cobra.Command) {
	if c.Name() == "completion" {
		return // cobra's own help is Markdown already
	}

	c.Short = escapeMarkdown(c.Short)
	c.Long = escapeMarkdown(c.Long)
	if len(c.Aliases) > 0 {
		c.Long += "\n\nAliases: " + strings.Join(c.Aliases, ", ")
	}
	c.LocalFlags().VisitAll(func(f *pflag.Flag) { f.Usage = escapeMarkdown(f.Usage) })

	for _, sub := range c.Commands() {
		escapeHelp(sub)
	}
}
