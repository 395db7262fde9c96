package sandbox

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"resilver/watchdog/sys/asuser"
)

// TestTemplateReplacesThoseOfOtherVersions checks that creating a template removes those of other versions, and nothing
// else.
func TestTemplateReplacesThoseOfOtherVersions(t *testing.T) {
	o := newArea(t, "")
	program := filepath.Join(o.StagingArea, "mysqld") // the real one makes those of the other tests
	if err := os.WriteFile(program, []byte(`#!/bin/sh
for option; do
	case $option in
	--version) echo "$0  Ver 9.7.4 for Linux on x86_64"; exit ;;
	--datadir=*) mkdir -p "${option#*=}/mysql" ;;
	esac
done
`), 0o755); err != nil {
		t.Fatal(err)
	}
	o.CommandLine.Prefix = []string{program}
	version, err := VersionOf(t.Context(), o.CommandLine)
	if err != nil {
		t.Fatal(err)
	}
	kept := []string{"new", "old", templatePrefix + version + "-4096"}
	gone := []string{templatePrefix + "8.4.0", templatePrefix + "8.4.0-16384", templatePrefix + "8.4.0.half", templatePrefix + version + "-5", templatePrefix + version + "9"}
	for _, name := range slices.Concat(kept, gone) {
		if err := os.MkdirAll(filepath.Join(o.StagingArea, name, "mysql"), 0o750); err != nil {
			t.Fatal(err)
		}
	}
	area, err := asuser.Open(o.StagingArea)
	if err != nil {
		t.Fatal(err)
	}
	defer area.Close()
	made, err := ensureTemplate(t.Context(), area, o, version, "")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range append(kept, made) {
		if _, err := os.Stat(filepath.Join(o.StagingArea, name, "mysql")); err != nil {
			t.Errorf("%s was touched: %v", name, err)
		}
	}
	for _, name := range gone {
		if _, err := os.Lstat(filepath.Join(o.StagingArea, name)); !os.IsNotExist(err) {
			t.Errorf("%s is left: %v", name, err)
		}
	}
}
