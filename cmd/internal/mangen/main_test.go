package main

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func runShareScript(t *testing.T, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "deploy/packages/share.sh")
	cmd.Args = append(cmd.Args, args...)
	cmd.Dir = "../../.."
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func filesIn(t *testing.T, dir string) (files []string) {
	t.Helper()
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files = append(files, path)
		}
		return err
	}))
	return files
}

func TestManPage(t *testing.T) {
	t.Setenv("SOURCE_DATE_EPOCH", "1000000000")
	dir := t.TempDir()
	must(t, generate(dir))

	page, err := os.ReadFile(filepath.Join(dir, "resilver-switch.1"))
	must(t, err)
	for _, want := range []string{"Sep 2001", "Aliases: switchover", "text | json"} {
		if !strings.Contains(string(page), want) {
			t.Errorf("no %q in\n%s", want, page)
		}
	}
}

func TestInstalledManualHasNoBrokenLinksAndIsRemoved(t *testing.T) {
	generated, dir := t.TempDir(), t.TempDir()
	must(t, generate(generated))
	runShareScript(t, "install", dir, generated)

	relativeLink := regexp.MustCompile(`(?:\]\(|src="|href=")([^)"#:]+)[)"#]`)
	for _, file := range filesIn(t, dir) {
		text, err := os.ReadFile(file)
		must(t, err)
		if filepath.Ext(file) != ".md" {
			continue
		}

		for _, link := range relativeLink.FindAllStringSubmatch(string(text), -1) {
			if _, err := os.Stat(filepath.Join(filepath.Dir(file), link[1])); err != nil {
				t.Errorf("%s links to %s, which deploy/packages/share.sh does not install", filepath.Base(file), link[1])
			}
		}
	}

	runShareScript(t, "remove", dir)
	if left := filesIn(t, dir); len(left) > 0 {
		t.Errorf("not removed: %v", left)
	}
}
